//! What Kafka's clients need of an append to be told the truth.
//!
//! - After any refusal librdkafka raises its epoch, and sends all that is unanswered again with new sequences, in every partition. Only
//!   the checksum then shows a retry. Equal records may also be meant twice, so they count only where an answer can have been lost.
//! - A response has one offset, from which clients count up for each record. Duplicates must take holes unless their originals lie so.

use semel_env::Disk;
use semel_model::Timestamp;
use semel_partition::{AppendContext, Unanswered, Verdict, idempotency::Rejection};
use semel_record::{Batch, idempotency::Placement};

use super::{Appended, KafkaClient, Produced};
use crate::{Refusal, Store, ToWrite, coordinated::Put};

impl<D: Disk> Store<D> {
    /// Stores the new sequences of a batch that was sent again, without its records.
    pub(super) fn append_repeat<E>(
        &mut self,
        produced: &Produced,
        original: &Unanswered,
        put: Put<'_, D, E>,
    ) -> Result<Appended, E> {
        self.take_holes(&produced.batch.as_repeat_of(original.base_offset), produced.now, put)?;
        Ok(Appended {
            base_offset: original.base_offset,
            end_offset: self.replica.log_end_offset(),
            append_time: original.max_timestamp,
            is_duplicate: true,
            duplicates: Vec::new(),
        })
    }

    /// Whether nothing is appended for this batch if all its records are duplicates.
    pub(super) fn may_take_no_offsets(&self, Produced { batch, conditions, .. }: &Produced) -> bool {
        !batch.header.is_idempotent()
            && conditions.placement == Placement::Anywhere
            && self.log.keys().is_some()
    }

    /// Gives such a batch offsets of its own, unless those of its originals are consecutive.
    pub(super) fn make_consecutive<E>(
        &mut self,
        appended: &mut Appended,
        batch: &Batch,
        now: Timestamp,
        put: Put<'_, D, E>,
    ) -> Result<(), E> {
        let (first, end) = (appended.base_offset, self.replica.log_end_offset());
        if appended.duplicates.iter().any(|one| one.first_offset != first.plus(one.index.into())) {
            self.take_holes(&batch.emptied(), now, put)?;
            (appended.base_offset, appended.end_offset) = (end, self.replica.log_end_offset());
        }
        Ok(())
    }

    fn take_holes<E>(&mut self, batch: &Batch, now: Timestamp, put: Put<'_, D, E>) -> Result<(), E> {
        let (base_offset, leader_epoch) = (self.replica.log_end_offset(), self.replica.leader_epoch());
        put(
            self,
            ToWrite { batch, marker: None, keys: None, base_offset, leader_epoch, now, awaits_commit: false },
        )
    }

    /// The batch that the producer has stored under an earlier epoch, and now sends again.
    pub(super) fn first_attempt(
        &self,
        produced: &Produced,
        KafkaClient { connection, may_resend }: KafkaClient<'_>,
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

#[cfg(test)]
mod tests {
    use semel_model::{ProducerEpoch, ProducerId, Sequence};
    use semel_partition::{Acks, Verifications};
    use semel_record::BatchBuilder;

    use super::*;
    use crate::{
        produced::{Conditions, ProduceOptions, Taken},
        testing::{NOW, leader},
    };

    /// Sends a batch for each letter of each producer epoch, over that epoch's connection. Returns their offsets.
    fn offsets(may_resend: bool, epochs: &[(u64, &str)]) -> Vec<i64> {
        let (mut store, mut offsets) = (leader(), Vec::new());
        for (epoch, &(connection, values)) in (0..).map(ProducerEpoch).zip(epochs) {
            for (sequence, value) in (0..).map(Sequence).zip(values.bytes()) {
                let mut builder = BatchBuilder::new().producer(ProducerId(7), epoch, sequence);
                builder.push(NOW, None, Some(&[value]), &[]);
                let (batch, conditions) = (builder.build().unwrap(), Conditions::default());
                let taken = store.produce::<(), Refusal>(
                    &mut Verifications::default(),
                    Produced { batch, acks: Acks::Leader, claim: None, now: NOW, conditions },
                    ProduceOptions {
                        kafka: Some(KafkaClient { connection, may_resend: &|| may_resend }),
                        veto: None,
                    },
                    || (),
                    &mut |store, to| store.write(to).map(drop).map_err(|error| panic!("{error}")),
                );
                let Ok(Taken::Done(appended)) = taken else { panic!("{taken:?}") };
                offsets.push(appended.base_offset.0);
            }
        }
        offsets
    }

    #[test]
    fn a_resend_under_a_new_epoch_gets_the_offset_of_its_original() {
        assert_eq!(offsets(true, &[(1, "abc"), (2, "bcd")]), [4, 5, 6, 5, 6, 9]);
        assert_eq!(offsets(true, &[(1, "a"), (2, "a"), (3, "a")]), [4, 4, 4]);
    }

    #[test]
    fn a_batch_that_may_be_new_is_stored() {
        assert_eq!(offsets(true, &[(1, "a"), (2, "b")]), [4, 5], "another checksum");
        assert_eq!(offsets(true, &[(1, "a"), (1, "a")]), [4, 5], "no response was lost");
        assert_eq!(offsets(false, &[(1, "a"), (2, "a")]), [4, 5], "this client does not resend");
        assert_eq!(offsets(true, &[(1, "a"), (2, "ba")]), [4, 5, 6], "resends come first");
        assert_eq!(offsets(true, &[(1, "aa"), (2, "a")]), [4, 5, 6], "it sends equal batches");
    }
}
