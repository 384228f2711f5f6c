//! What Kafka's clients need beyond [`Store::produce`] to be told the truth.
//!
//! - After any refusal librdkafka raises its epoch, and sends all that is unanswered again with new sequences, in every partition. Only
//!   the checksum then shows a retry. Equal records may also be meant twice, so they count only where an answer can have been lost.
//! - A response has one offset, from which clients count up for each record. Duplicates must take holes unless their originals lie so.

use semel_env::Disk;
use semel_partition::{AppendContext, Unanswered, Verdict, Verifications, idempotency::Rejection};
use semel_record::{Batch, idempotency::Placement};

use crate::{
    Refusal, Store, ToWrite,
    coordinated::Put,
    produced::{Appended, Produced, Taken, Work},
};

impl<D: Disk> Store<D> {
    /// As [`produce`](Self::produce). `connection` must differ from that of an earlier batch whose answer the client may lack.
    /// `may_resend` tells whether this producer may do as librdkafka does.
    #[doc(hidden)]
    pub fn produce_for_kafka<W, E: From<Refusal>>(
        &mut self,
        verifications: &mut Verifications<Work<W>>,
        produced: Produced,
        (connection, may_resend): (u64, &dyn Fn() -> bool),
        waiter: impl FnOnce() -> W,
        put: Put<'_, D, E>,
    ) -> Result<Taken, E> {
        let (header, now, end) = (produced.batch.header, produced.now, self.replica.log_end_offset());
        let first_attempt = self.first_attempt(&produced, connection, may_resend)?;
        let take_holes = |store: &mut Self, batch: &Batch, put: Put<'_, D, E>| {
            let leader_epoch = store.replica.leader_epoch();
            put(store, ToWrite { batch, marker: None, keys: None, base_offset: end, leader_epoch, now })
        };
        if let Some(stored) = first_attempt {
            take_holes(self, &produced.batch.as_repeat_of(stored.base_offset), put)?;
            return Ok(Taken::Done(Appended {
                base_offset: stored.base_offset,
                end_offset: self.replica.log_end_offset(),
                append_time: stored.max_timestamp,
                is_duplicate: true,
                duplicates: Vec::new(),
            }));
        }
        let is_plain = !header.is_idempotent() && produced.conditions.placement == Placement::Anywhere;
        let batch = (is_plain && self.log.keys().is_some()).then(|| produced.batch.clone());
        let mut taken = self.produce(verifications, produced, waiter, put)?;
        if self.replica.log_end_offset() > end {
            self.replica.note_connection(&header, connection);
        } else if let (Taken::Done(done), Some(batch)) = (&mut taken, batch)
            && done.duplicates.iter().any(|one| one.first_offset != done.base_offset.plus(one.index.into()))
        {
            take_holes(self, &batch.emptied(), put)?;
            (done.base_offset, done.end_offset) = (end, self.replica.log_end_offset());
        }
        Ok(taken)
    }

    /// The batch that the producer has stored under an earlier epoch, and now sends again.
    pub(crate) fn first_attempt(
        &self,
        produced: &Produced,
        connection: u64,
        may_resend: &dyn Fn() -> bool,
    ) -> Result<Option<Unanswered>, Refusal> {
        let header = &produced.batch.header;
        let is_possible = |stored: &Unanswered| match produced.conditions.placement {
            Placement::At(expected) => expected == stored.base_offset,
            Placement::Anywhere => may_resend(),
            Placement::Nowhere => false,
        };
        let mut first = None;
        for stored in self.replica.unanswered_batches(header, connection).into_iter().filter(is_possible) {
            if let Ok(Verdict::Append { .. }) =
                self.replica.check_append(header, &AppendContext::client(produced.acks))
                && let Some(records) = self.records_if_stored_as(produced, &stored)?
            {
                if first.is_some() && records > 0 {
                    // This producer does send equal batches, and a second copy is better than a lost one.
                    return Ok(None);
                }
                first.get_or_insert(stored);
            }
        }
        Ok(first)
    }

    /// How many records the batch has stored, if it would have got that header. The log is not asked: compaction may have removed them.
    fn records_if_stored_as(&self, produced: &Produced, stored: &Unanswered) -> Result<Option<i32>, Refusal> {
        let (_, dropped) = self.first_answer(produced, stored.base_offset)?;
        let mut batch = self.without(&produced.batch, &dropped)?.into_owned();
        if batch.header.attributes.timestamp_type() == semel_record::TimestampType::LogAppendTime {
            batch = batch.with_append_time(stored.max_timestamp);
        }
        let header = batch
            .with_producer(produced.batch.header.producer_id, stored.producer_epoch, stored.base_sequence)
            .header;
        let is_alike = (header.crc, header.max_timestamp) == (stored.crc, stored.max_timestamp);
        // The checksum does not cover the dropped records, whose keys may now come with other content.
        let is_reused =
            || matches!(self.deduplicate(produced), Err(Refusal::Rejected(Rejection::KeyReused { .. })));
        Ok((is_alike && (dropped.is_empty() || !is_reused())).then_some(header.record_count))
    }
}
