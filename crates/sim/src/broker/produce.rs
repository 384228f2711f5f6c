//! What producers append, and what their transactions' coordinators are asked about it (the shell's `partition::append` and
//! `ops::confirm`).

use std::collections::BTreeSet;

use semel_env::sim::SimDisk;
use semel_kafka_wire::ErrorCode;
use semel_model::{Offset, Regression, Timestamp, TopicPartition};
use semel_partition::Acks;
use semel_record::{
    BatchErrorKind, Compressed, DecodeLimits, Limits,
    idempotency::{Inspected, Placement, inspect_produced},
};
use semel_store::{
    Protocol, Store, ToWrite, WriteError,
    produced::{Appended, Asked, Conditions, KafkaClient, ProduceOptions, Produced, Taken, Verified},
};
use semel_txn::{Partition, Producer, verification};

use super::{
    Running,
    carry::Asker,
    cleaner::QUEUE_STATE_BYTES,
    partition::{Hosted, Waiting},
};
use crate::{
    Flaw,
    client::MESSAGE_BYTES,
    message::{Answer, Ask, Library, Message, Produce, Question, Refused, partition_error},
    world::{StreamId, World},
};

/// What topics allow, and little of it.
const LIMITS: Limits = Limits {
    message_bytes_max: MESSAGE_BYTES,
    timestamp_min: Timestamp(i64::MIN),
    timestamp_max: Timestamp(i64::MAX),
    keys_required: false,
    decode: DecodeLimits { decompressed_bytes_max: 1 << 20 },
};

/// Writes what was checked, and keeps what the disk says about it.
pub(super) fn write(
    store: &mut Store<SimDisk>,
    to: ToWrite<'_>,
    trouble: &mut Option<WriteError>,
) -> Result<(), Refused> {
    let written = store.write(to);
    written.map(drop).map_err(|error| {
        let code = error.code();
        *trouble = Some(error);
        Refused::Code(code)
    })
}

impl Running {
    /// What a disk that refused has spoiled.
    pub(super) fn not_written(&mut self, id: TopicPartition, trouble: Option<WriteError>, world: &mut World) {
        let Some(error) = trouble else { return };
        world.history.note(world.now, Some(self.me), Some(id), || format!("not appended: {error:?}"));
        if let (Some(error), Some(hosted)) = (error.pending_acks(), self.partitions.get_mut(&id)) {
            hosted.fail_waiting(error, &mut self.answers, self.me, world);
        }
        if let Some(cause) = error.storage() {
            self.trouble(cause);
        }
    }

    pub(super) fn produce(
        &mut self,
        stream: StreamId,
        produce: Produce,
        library: Option<Library>,
        world: &mut World,
    ) {
        let Produce { call, partition: id, claim, batch, timeout } = produce;
        self.answers.expect(stream, call, world.now + timeout);
        let Some(hosted) = self.partitions.get_mut(&id) else {
            let error = Refused::Partition(self.not_hosted(id));
            return self.answers.send(self.me, stream, Message::Produced(call, Err(error)), world);
        };
        let with_keys = hosted.store.log.keys().is_some();
        let mut limits = LIMITS;
        if id == world.truth.topics.queue_state() {
            limits.message_bytes_max = QUEUE_STATE_BYTES as usize;
        }
        let Inspected { batch, keys, placement, .. } =
            match inspect_produced(batch, &limits, Compressed::Trusted, with_keys) {
                Ok(inspected) => inspected,
                Err(error) if error.kind() == BatchErrorKind::MessageTooLarge => {
                    let error = Refused::Code(ErrorCode::MessageTooLarge);
                    return self.answers.send(self.me, stream, Message::Produced(call, Err(error)), world);
                }
                Err(error) => {
                    let seen = format!("a producer's batch is damaged: {error}");
                    return world.truth.fail("what is sent arrives", Some(id), seen);
                }
            };
        let header = batch.header;
        let placement =
            if Regression::ConditionUnchecked.is_planted() { Placement::Anywhere } else { placement };
        let conditional = (placement != Placement::Anywhere).then(|| batch.clone());
        let conditions =
            Conditions { keys, placement, requires_keys: id == world.truth.topics.orders(), elsewhere: None };
        let produced = Produced { batch, acks: Acks::All, claim, now: world.wall(self.me), conditions };
        let mut trouble = None;
        let Hosted { store, verifications, .. } = hosted;
        let may_resend = || library == Some(Library::Librdkafka);
        let kafka = library.map(|_| KafkaClient { connection: stream.0, may_resend: &may_resend });
        // This broker does not remember whom it has refused.
        let taken = if store.may_have_overtaken(verifications, &header, || true) {
            Err(Refused::Code(ErrorCode::NotEnoughReplicas))
        } else {
            let options = ProduceOptions { kafka, veto: None };
            store.produce(verifications, produced, options, || (stream, call), &mut |store, to| {
                write(store, to, &mut trouble)
            })
        };
        world.history.note(world.now, Some(self.me), Some(id), || {
            let (producer, epoch, sequence) =
                (header.producer_id, header.producer_epoch, header.base_sequence);
            format!("producer {producer}/{epoch} sequence {sequence}: {taken:?}")
        });
        if let (Some(batch), Err(Refused::Rejected(..))) = (conditional, &taken) {
            world.truth.leader_refuses(self.id, &batch, store.replica.high_watermark());
        }
        match taken {
            Ok(Taken::Done(appended)) => self.is_in_log(id, (stream, call), &appended, world),
            Ok(Taken::Waits(asked)) => {
                if let Some(asked) = asked {
                    self.confirm(id, asked, world);
                }
            }
            Err(refused) => self.refuse(id, (stream, call), refused, world),
        }
        self.not_written(id, trouble, world);
        self.moved(id, world);
    }

    fn is_in_log(
        &mut self,
        id: TopicPartition,
        (stream, call): (StreamId, u64),
        appended: &Appended,
        world: &World,
    ) {
        let is_early = world.has(Flaw::AnsweredEarly)
            || (Regression::DuplicateAnsweredEarly.is_planted() && appended.append_time == Timestamp::NONE);
        let until = if is_early { Offset::ZERO } else { appended.acknowledged_at(Acks::All) };
        if let Some(hosted) = self.partitions.get_mut(&id) {
            hosted.waiting.insert(until, (stream, call, Waiting::Produced(appended.base_offset)));
        }
    }

    fn refuse(
        &mut self,
        id: TopicPartition,
        (stream, call): (StreamId, u64),
        refused: Refused,
        world: &mut World,
    ) {
        match (refused, self.partitions.get_mut(&id)) {
            (Refused::Rejected(_, final_at), Some(hosted)) => {
                hosted.waiting.insert(final_at, (stream, call, Waiting::Refused(refused)));
            }
            // A real leader first has the controllers confirm its leadership. Only the outcome for a replaced one is modelled.
            (Refused::Partition(semel_partition::Error::OutOfOrderSequenceNumber { .. }), Some(hosted))
                if hosted.store.replica.may_lie_with_a_successor(world.truth.end(id))
                    && !world.has(Flaw::OldLeadersBelieved) =>
            {
                let refused = Refused::Code(ErrorCode::NotLeaderOrFollower);
                self.answers.send(self.me, stream, Message::Produced(call, Err(refused)), world);
            }
            _ => self.answers.send(self.me, stream, Message::Produced(call, Err(refused)), world),
        }
    }

    /// Asks a transaction's coordinator whether the producer has added the partition or, for newer producers, to add it.
    fn confirm(&mut self, id: TopicPartition, asked: Asked, world: &mut World) {
        let image = self.controllers.session.image();
        // A replica of a topic that is gone is about to go, too.
        let Some(topic) = image.topic(id.topic) else { return };
        let partitions = BTreeSet::from([Partition { topic: topic.name.clone(), index: id.partition }]);
        let transactional_id = semel_txn::TransactionalId::from(&*asked.claim.transactional_id);
        let producer = Producer { id: asked.question.producer_id, epoch: asked.question.producer_epoch };
        let request = verification::request(
            transactional_id,
            producer,
            partitions,
            asked.claim.protocol != Protocol::Add,
        );
        let question =
            Question { key: (&*asked.claim.transactional_id).into(), ask: Ask::Transaction(request) };
        let life = self.partitions.get(&id).map_or(0, |hosted| hosted.life);
        self.carry(Asker::Partition(id, life, asked), question, world);
    }

    /// Brings the coordinator's answer to the partition.
    pub(super) fn confirmed(&mut self, id: TopicPartition, asked: Asked, answer: Answer, world: &mut World) {
        let Some(hosted) = self.partitions.get_mut(&id) else { return };
        let code = partition_error(&answer, hosted.name().topic.as_str(), id.partition);
        world.history.note(world.now, Some(self.me), Some(id), || {
            format!("producer {} verified: {code:?}", asked.question.producer_id)
        });
        let answer = if code.is_none() {
            Ok(())
        } else {
            Err(Refused::Code(asked.claim.protocol.verification_error(code)))
        };
        let Hosted { store, verifications, .. } = hosted;
        let mut trouble = None;
        let verified: Verified<_, Refused> =
            store.verified(verifications, &asked, answer, &mut |store, to| write(store, to, &mut trouble));
        let Verified { ended, next } = verified;
        for ((stream, call), _, outcome) in ended {
            match outcome {
                Ok(appended) => self.is_in_log(id, (stream, call), &appended, world),
                Err(refused) => self.refuse(id, (stream, call), refused, world),
            }
        }
        if let Some(asked) = next {
            self.confirm(id, asked, world);
        }
        self.not_written(id, trouble, world);
        self.moved(id, world);
    }
}
