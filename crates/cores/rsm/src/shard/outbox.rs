//! What waits for the log: decisions put together into batches, batches into appends, one append at a time.
//!
//! ```text
//!   end            sent: one call               position
//!    │ batch 1 │ batch 2 │ batch 3 │ (open) batch 4 │
//!      d1 d2     d3        d4 d5     d6 d7             ← decisions, committed in this order
//! ```

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use semel_metadata::ShardLease;
use semel_model::{Offset, ProducerEpoch, ProducerId, Timestamp};
use semel_record::{BatchBuilder, BatchError};

use crate::{
    BatchNumber,
    shard::codec::{Written, batch_of, marker, push},
};

/// One append: whole batches for one place. A retry sends the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    /// Where the first batch must land.
    pub(crate) place: Offset,
    pub(crate) batches: Bytes,
}

/// What the log's refusal of a call means.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// Nobody knows which of its batches is meant: they go one by one from here on.
    Narrowed(Call),
    /// This decision's, and so every later one's.
    Decision(BatchNumber),
}

/// The log's end is not where the owner thought: it must read the log again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the log ends at {found}, not at {expected}")]
pub(crate) struct Astray {
    expected: Offset,
    found: Offset,
}

pub(crate) struct Outbox {
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    append_bytes: usize,
    batch_bytes: usize,
    /// Exclusive: everything before it is committed.
    end: Offset,
    /// Where the next decision lands.
    position: Offset,
    parcels: VecDeque<Parcel>,
    /// How many of `parcels` are in the call under way.
    sent: usize,
    /// How many of `parcels` go one by one, since one of them was refused.
    narrow: usize,
}

struct Parcel {
    decisions: Vec<BatchNumber>,
    records: i64,
    content: Content,
}

enum Content {
    /// Takes more plain records of the owner's own.
    Open(BatchBuilder),
    Sealed(Bytes),
}

impl Outbox {
    /// Under `lease`, whose log ends at `end`.
    pub(crate) fn new(lease: &ShardLease, end: Offset, append_bytes: usize, batch_bytes: usize) -> Self {
        Self {
            producer_id: lease.producer_id,
            producer_epoch: lease.producer_epoch,
            append_bytes,
            batch_bytes,
            end,
            position: end,
            parcels: VecDeque::new(),
            sent: 0,
            narrow: 0,
        }
    }

    /// The log's end (exclusive), where the next append lands.
    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    /// Where the next decision lands if the log takes everything.
    pub(crate) fn position(&self) -> Offset {
        self.position
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parcels.is_empty()
    }

    /// Whether further requests should wait in their queues. There users take turns; here each waits for all that came before.
    pub(crate) fn is_backlogged(&self) -> bool {
        const BYTES_MAX: usize = 4 << 20;
        let unsent = self.parcels.iter().skip(self.sent).map(|parcel| match &parcel.content {
            Content::Open(batch) => batch.size_in_bytes(),
            Content::Sealed(bytes) => bytes.len(),
        });
        unsent.sum::<usize>() >= BYTES_MAX.max(self.append_bytes)
    }

    /// Takes what a decision writes; `false` if there is nothing to wait for: it is committed already.
    ///
    /// Errors: [`BatchError::TooLarge`] if it is over `bytes_max`, and nothing was taken.
    pub(crate) fn push(
        &mut self,
        decision: BatchNumber,
        written: Written,
        now: Timestamp,
        bytes_max: usize,
    ) -> Result<bool, BatchError> {
        let is_in_transaction = matches!(written, Written::InTransaction(..));
        let (batch, pairs) = match written {
            Written::Nothing => {
                let Some(last) = self.parcels.back_mut() else { return Ok(false) };
                last.decisions.push(decision);
                return Ok(true);
            }
            Written::Marker(id, epoch, end) => {
                self.add(decision, 1, Content::Sealed(marker(id, epoch, end, now)));
                return Ok(true);
            }
            Written::InTransaction(id, epoch, pairs) => (batch_of(id, epoch).transactional(), pairs),
            Written::Plain(pairs) => {
                let own = batch_of(self.producer_id, self.producer_epoch);
                let size = pairs.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len));
                let fits =
                    |batch: &BatchBuilder, size: usize| batch.size_in_bytes() + size <= self.batch_bytes;
                if self.parcels.len() > self.sent
                    && let Some(Parcel { decisions, records, content: Content::Open(batch) }) =
                        self.parcels.back_mut()
                    && fits(batch, size.sum())
                {
                    push(batch, now, &pairs);
                    decisions.push(decision);
                    *records += pairs.len() as i64;
                    self.position = self.position.plus(pairs.len() as i64);
                    return Ok(true);
                }
                (own, pairs)
            }
        };
        let mut batch = batch;
        push(&mut batch, now, &pairs);
        if batch.size_in_bytes() > bytes_max {
            return Err(BatchError::TooLarge { size: batch.size_in_bytes(), max: bytes_max });
        }
        // What is the owner's own would count only with the user's transaction.
        let content =
            if is_in_transaction { Content::Sealed(batch.build()?.bytes) } else { Content::Open(batch) };
        self.add(decision, pairs.len() as i64, content);
        Ok(true)
    }

    fn add(&mut self, decision: BatchNumber, records: i64, content: Content) {
        self.position = self.position.plus(records);
        self.parcels.push_back(Parcel { decisions: vec![decision], records, content });
    }

    /// Whether there is something to append, and no append is under way.
    pub(crate) fn is_ready(&self) -> bool {
        self.sent == 0 && !self.parcels.is_empty()
    }

    /// The next append, if it [is ready](Self::is_ready).
    pub(crate) fn next(&mut self) -> Result<Option<Call>, BatchError> {
        if !self.is_ready() {
            return Ok(None);
        }
        let mut size = 0;
        for parcel in &mut self.parcels {
            let bytes = parcel.seal()?;
            if self.sent > 0 && (self.narrow > 0 || size + bytes > self.append_bytes) {
                break;
            }
            size += bytes;
            self.sent += 1;
        }
        Ok(Some(self.call()))
    }

    /// The append under way, once more.
    pub(crate) fn call(&self) -> Call {
        let mut sealed = self.parcels.iter().take(self.sent).filter_map(|parcel| match &parcel.content {
            Content::Sealed(bytes) => Some(bytes),
            Content::Open(_) => None,
        });
        let batches = match (self.sent, sealed.next()) {
            (1, Some(only)) => only.clone(),
            (_, first) => {
                let mut all = BytesMut::new();
                first.into_iter().chain(sealed).for_each(|bytes| all.extend_from_slice(bytes));
                all.freeze()
            }
        };
        Call { place: self.end, batches }
    }

    /// The first decision that is not committed.
    pub(crate) fn first(&self) -> Option<BatchNumber> {
        self.parcels.front().and_then(|parcel| parcel.decisions.first().copied())
    }

    /// The first one that was never sent.
    pub(crate) fn first_waiting(&self) -> Option<BatchNumber> {
        self.parcels.get(self.sent).and_then(|parcel| parcel.decisions.first().copied())
    }

    /// Forgets everything that was never sent.
    pub(crate) fn withdraw(&mut self) {
        self.parcels.truncate(self.sent);
        let records: i64 = self.parcels.iter().map(|parcel| parcel.records).sum();
        self.position = self.end.plus(records);
    }

    /// The decisions of the append under way: their fate is unknown until it is answered.
    pub(crate) fn under_way(&self) -> impl Iterator<Item = BatchNumber> {
        self.parcels.iter().take(self.sent).flat_map(|parcel| parcel.decisions.iter().copied())
    }

    /// The log has the append under way, and says where it ends. Returns its decisions, in order.
    pub(crate) fn committed(&mut self, end: Offset) -> Result<Vec<BatchNumber>, Astray> {
        let records: i64 = self.parcels.iter().take(self.sent).map(|parcel| parcel.records).sum();
        let expected = self.end.plus(records);
        if expected != end {
            return Err(Astray { expected, found: end });
        }
        self.end = end;
        self.narrow = self.narrow.saturating_sub(self.sent);
        let sent = std::mem::take(&mut self.sent);
        Ok(self.parcels.drain(..sent).flat_map(|parcel| parcel.decisions).collect())
    }

    /// The log refuses something in the append under way. If that is a decision, everything from it on is gone from here.
    pub(crate) fn refused(&mut self) -> Refusal {
        if self.sent > 1 {
            self.narrow = self.sent;
            self.sent = 1;
            return Refusal::Narrowed(self.call());
        }
        let decision = self.parcels.front().and_then(|parcel| parcel.decisions.first().copied());
        self.parcels.clear();
        (self.sent, self.narrow, self.position) = (0, 0, self.end);
        // There is a first one: nobody refuses a call that was not made.
        Refusal::Decision(decision.unwrap_or(BatchNumber(0)))
    }
}

impl Parcel {
    /// Closes the batch and says how large it is.
    fn seal(&mut self) -> Result<usize, BatchError> {
        if let Content::Open(batch) = &mut self.content {
            self.content = Content::Sealed(std::mem::take(batch).build()?.bytes);
        }
        match &self.content {
            Content::Sealed(bytes) => Ok(bytes.len()),
            Content::Open(_) => Ok(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use semel_metadata::{CoordinatorKind, testing::shard_lease};
    use semel_record::BatchHeaders;

    use super::*;

    fn lease() -> ShardLease {
        ShardLease {
            producer_epoch: ProducerEpoch(2),
            ..shard_lease(CoordinatorKind::Group, 3, ProducerId(7))
        }
    }

    fn plain(size: usize, count: usize) -> Written {
        Written::Plain(vec![(vec![1], Some(vec![2; size])); count])
    }

    fn numbers(numbers: impl IntoIterator<Item = u64>) -> Vec<BatchNumber> {
        numbers.into_iter().map(BatchNumber).collect()
    }

    /// The offset and the record count of each batch of a call, as the log would give them.
    fn batches(call: &Call) -> Vec<(i64, i32)> {
        let mut at = call.place.get();
        let batches = BatchHeaders::new(&call.batches).map(|batch| {
            let (_, header) = batch.unwrap();
            let found = (at, header.record_count);
            at += i64::from(header.record_count);
            found
        });
        batches.collect()
    }

    #[test]
    fn decisions_are_put_together_in_order() {
        let mut outbox = Outbox::new(&lease(), Offset(10), 1000, 300);
        let now = Timestamp(5);
        assert!(!outbox.push(BatchNumber(0), Written::Nothing, now, 1 << 20).unwrap());
        for number in 1..=3 {
            assert!(outbox.push(BatchNumber(number), plain(50, 1), now, 1 << 20).unwrap());
        }
        outbox.push(BatchNumber(4), Written::Nothing, now, 1 << 20).unwrap();
        outbox
            .push(
                BatchNumber(5),
                Written::InTransaction(ProducerId(1), ProducerEpoch(1), vec![(vec![1], None)]),
                now,
                1 << 20,
            )
            .unwrap();
        outbox.push(BatchNumber(6), plain(900, 2), now, 1 << 20).unwrap();
        assert_eq!(outbox.position(), Offset(16));

        let first = outbox.next().unwrap().unwrap();
        assert_eq!(batches(&first), [(10, 3), (13, 1)]);
        assert_eq!(outbox.next().unwrap(), None, "one at a time");
        assert_eq!(outbox.call(), first, "a retry sends the same");
        // What comes meanwhile goes with the next call.
        outbox.push(BatchNumber(7), plain(5, 1), now, 1 << 20).unwrap();
        assert!(outbox.committed(Offset(99)).is_err());
        assert_eq!(outbox.committed(Offset(14)).unwrap(), numbers(1..=5));
        assert_eq!(batches(&outbox.next().unwrap().unwrap()), [(14, 2)]);
        assert_eq!(outbox.committed(Offset(16)).unwrap(), numbers([6]));
        assert_eq!(batches(&outbox.next().unwrap().unwrap()), [(16, 1)]);
        assert_eq!(outbox.committed(Offset(17)).unwrap(), numbers([7]));
        assert!(outbox.is_empty());
    }

    #[test]
    fn nothing_joins_a_users_transaction() {
        let mut outbox = Outbox::new(&lease(), Offset(0), 1 << 20, 1 << 16);
        let pairs = || vec![(vec![1], None)];
        let in_transaction = Written::InTransaction(ProducerId(1), ProducerEpoch(1), pairs());
        for (number, written) in (0..).zip([plain(5, 1), in_transaction, plain(5, 1), plain(5, 1)]) {
            outbox.push(BatchNumber(number), written, Timestamp(5), 1 << 20).unwrap();
        }
        let call = outbox.next().unwrap().unwrap();
        let headers: Vec<_> = BatchHeaders::new(&call.batches).map(|batch| batch.unwrap().1).collect();
        let found = headers.iter().map(|header| (header.producer_id.get(), header.record_count));
        assert_eq!(found.collect::<Vec<_>>(), [(7, 1), (1, 1), (7, 2)]);
    }

    #[test]
    fn the_refused_one_is_found_and_nothing_before_it_is_lost() {
        let mut outbox = Outbox::new(&lease(), Offset(0), 1 << 20, 1);
        for number in 0..4 {
            outbox.push(BatchNumber(number), plain(9, 1), Timestamp(5), 1 << 20).unwrap();
        }
        assert_eq!(batches(&outbox.next().unwrap().unwrap()).len(), 4);
        let Refusal::Narrowed(call) = outbox.refused() else { panic!("which of four?") };
        assert_eq!(batches(&call), [(0, 1)]);
        assert_eq!(outbox.committed(Offset(1)).unwrap(), numbers([0]));
        assert_eq!(batches(&outbox.next().unwrap().unwrap()), [(1, 1)]);
        assert_eq!(outbox.refused(), Refusal::Decision(BatchNumber(1)));
        assert_eq!((outbox.position(), outbox.next().unwrap()), (Offset(1), None));
        assert!(outbox.push(BatchNumber(5), plain(500, 1), Timestamp(5), 400).is_err());
        assert!(outbox.is_empty());
    }
}
