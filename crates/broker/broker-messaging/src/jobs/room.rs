//! The memory of a response with jobs, at the broker that was called.
//!
//! Its size is not known before it exists, and a call that waits for jobs must hold none. So a response that finds no room is dropped,
//! and made again when there is some.

use std::time::Duration;

use parking_lot::Mutex;
use semel_proto::v1::{self, Error, ErrorCode};
use semel_runtime::budget::{Permit, Share};
use tokio::time::{Instant, timeout_at};

/// The least that a call waits for room.
pub(super) const WAIT: Duration = Duration::from_secs(10);
/// A response of up to this size needs none, and so passes large ones.
const FREE_BYTES: usize = 16 << 10;
/// A job without its record's content, and a header without its own.
const JOB_BYTES: usize = 256;
const HEADER_BYTES: usize = size_of::<v1::Header>();

/// The share that counts a response of so many bytes; `None` for a node, which takes its responses at once.
pub(crate) type ShareFor = Box<dyn Fn(usize) -> Option<Share> + Send + Sync>;

/// What one call has taken, until it is dropped.
pub(super) struct Room {
    share_for: ShareFor,
    permit: Mutex<Option<Permit>>,
}

impl Room {
    pub(super) fn new(share_for: ShareFor) -> Self {
        Self { share_for, permit: Mutex::new(None) }
    }

    /// Whether it holds room that others wait for.
    pub(super) fn is_wanted(&self) -> bool {
        self.permit.lock().as_ref().is_some_and(|permit| permit.share().has_waiters())
    }

    /// Takes the room for a response that exists, unless it would have to wait.
    pub(super) fn fit(&self, bytes: usize) -> bool {
        let mut permit = self.permit.lock();
        // The second response is rarely just as large as the first.
        let reserved = permit.take().filter(|reserved| bytes <= 2 * reserved.amount());
        let Some(share) = (bytes > FREE_BYTES).then(|| (self.share_for)(bytes)).flatten() else {
            return true;
        };
        *permit = reserved.or_else(|| share.try_acquire(bytes));
        permit.as_mut().map(|permit| permit.resize(bytes)).is_some()
    }

    /// Waits for the room of a response that is yet to be made. Errors: THROTTLING_QUOTA_EXCEEDED.
    pub(super) async fn reserve(&self, bytes: usize, deadline: Instant) -> Result<(), Error> {
        let Some(share) = (self.share_for)(bytes) else { return Ok(()) };
        let why = "the user's responses in progress have used up its share of the broker's memory";
        let permit = timeout_at(deadline, share.acquire(bytes)).await;
        *self.permit.lock() = Some(permit.map_err(|_| Error::new(ErrorCode::ThrottlingQuotaExceeded, why))?);
        Ok(())
    }
}

/// About the size of a job with this record, in memory or encoded.
pub(super) fn job_bytes(record: Option<&v1::ReceivedRecord>) -> usize {
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let content = record.map_or(0, |record| {
        let headers =
            record.headers.iter().map(|header| HEADER_BYTES + header.key.len() + length(&header.value));
        length(&record.key) + length(&record.value) + headers.sum::<usize>()
    });
    JOB_BYTES + content
}

#[cfg(test)]
mod tests {
    use semel_runtime::budget::{Budget, Principal};

    use super::*;

    #[tokio::test]
    async fn a_response_keeps_its_reservation_and_small_ones_need_none() {
        let budget = Budget::new("test", 100_000);
        let [first, second] = [(); 2].map(|()| {
            let share = budget.of(Principal::Node);
            Room::new(Box::new(move |_| Some(share.clone())))
        });
        assert!(first.fit(90_000) && !second.fit(20_000) && second.fit(FREE_BYTES));
        assert!(second.reserve(20_000, Instant::now()).await.is_err());
        drop(first);
        second.reserve(60_000, Instant::now()).await.unwrap();
        let _waiting = budget.of(Principal::Node).acquire(100_000);
        assert!(second.fit(70_000) && second.is_wanted() && budget.used() == 70_000);
        assert!(!second.fit(150_000) && !second.is_wanted());
    }
}
