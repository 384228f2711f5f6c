//! Released items that the product no longer uses.

use semel_kafka_wire::{ErrorCode, messages::FetchRequest};
use semel_model::{ANONYMOUS, Timestamp};
use semel_runtime::budget::Principal;

use super::{Kind, SessionCache, SessionFetch, lock};

impl SessionCache {
    /// What to fetch for `request`, of version `version`. Moves the partition lists out of it.
    ///
    /// Errors: [`ErrorCode::FetchSessionIdNotFound`], [`ErrorCode::InvalidFetchSessionEpoch`],
    /// [`ErrorCode::FetchSessionTopicIdError`]; the answer is then a response of that error with session id 0 and no
    /// partitions, and the client begins a new session. Source: KIP-227, KIP-516.
    pub fn begin(
        &self,
        request: &mut FetchRequest,
        version: i16,
        now: Timestamp,
    ) -> Result<SessionFetch, ErrorCode> {
        let mut fetch = self.begin_watched(Principal::User(ANONYMOUS.into()), request, version, now)?;
        if let Kind::Incremental { session, changes: changes @ Some(_), .. } = &mut fetch.kind {
            (fetch.topics, *changes) = (lock(session).topics(), None);
        }
        Ok(fetch)
    }
}
