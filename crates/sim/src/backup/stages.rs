//! Two at-least-once stages behind the sink. The first writes to a topic, and the second deletes what it has consumed of it, as Kafka
//! Streams does with a repartition topic.

use std::time::Duration;

use semel_group::{
    Reply, Request,
    offsets::commit::{Committer, NewOffset, OffsetCommit},
};
use semel_model::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use semel_partition::Isolation;
use semel_record::BatchBuilder;

use super::Simulation;
use crate::{
    cluster::SINK,
    message::{Ask, Find, Message, Produce, Question, Told},
    tasks::Connection,
    world::NodeId,
};

pub(super) const RELAY: &str = "relay";
/// The stages' groups.
pub(super) const RELAYERS: &str = "relayers";
pub(super) const PURGERS: &str = "purgers";

const POLL: Duration = Duration::from_millis(80);
const TIMEOUT: Duration = Duration::from_secs(2);

impl Simulation {
    pub(super) async fn relay(&self, output: TopicPartition) {
        let input = TopicPartition {
            topic: self.cluster.world(|world| world.truth.topics.sink),
            partition: PartitionIndex(0),
        };
        let mut position = Offset::ZERO;
        loop {
            let end = self.consume(input, position).await;
            let mut batch = BatchBuilder::new();
            batch.push(
                self.cluster.world(|world| world.true_time()),
                None,
                Some(&end.get().to_be_bytes()),
                &[],
            );
            let batch = batch.build().expect("a small record makes a batch").bytes;
            let produce = Produce { call: 0, partition: output, claim: None, batch, timeout: TIMEOUT };
            if let Some(Message::Produced(_, Ok(offset))) = self.call(output, Message::Produce(produce)).await
            {
                position = end;
                self.outputs.borrow_mut().insert(position, offset);
                self.commit(RELAYERS, (SINK, input), position).await;
            }
        }
    }

    pub(super) async fn purge(&self, input: TopicPartition) {
        let mut position = Offset::ZERO;
        loop {
            position = self.consume(input, position).await;
            if self.commit(PURGERS, (RELAY, input), position).await
                && self.cluster.world(|world| world.goes_wrong(self.plan.purges))
            {
                self.send(input, Message::DeleteRecords(input, position));
            }
        }
    }

    /// Waits for committed records after `position`, and returns their end.
    async fn consume(&self, partition: TopicPartition, position: Offset) -> Offset {
        let find = Find { call: 0, partition, is_end: true, isolation: Isolation::ReadCommitted };
        loop {
            self.cluster.sleep(POLL).await;
            if let Some(Message::Found(_, Ok(end))) = self.call(partition, Message::Find(find)).await
                && end > position
            {
                return end;
            }
        }
    }

    /// Returns whether it was acknowledged.
    async fn commit(&self, group: &str, (topic, id): (&str, TopicPartition), offset: Offset) -> bool {
        let offset = NewOffset {
            topic: topic.into(),
            partition: id.partition,
            offset,
            leader_epoch: LeaderEpoch::NONE,
            metadata: "".into(),
        };
        let commit = OffsetCommit {
            group_id: group.into(),
            committer: Committer { member_id: "".into(), instance_id: None, epoch: -1 },
            knows_epochs: true,
            forward_only: true,
            retention: None,
            offsets: vec![offset],
        };
        let question = Question { key: group.into(), ask: Ask::Group(Request::Commit(commit)) };
        let Some(Message::Answer(_, answer)) = self.call(id, Message::Ask(0, Box::new(question))).await
        else {
            return false;
        };
        matches!(*answer, Ok(Told::Group(Reply::Partitions(results))) if results.iter().all(Result::is_ok))
    }

    async fn call(&self, id: TopicPartition, request: Message) -> Option<Message> {
        let connection = self.send(id, request)?;
        self.cluster.timeout(TIMEOUT, async { Ok(connection.receive().await) }).await.ok()
    }

    /// From the gateway to the partition's leader.
    fn send(&self, id: TopicPartition, request: Message) -> Option<Connection<'_>> {
        let (from, to) = self.cluster.world(|world| {
            let leader = world.images.values().max_by_key(|image| image.index())?.partition(id)?.leader?;
            Some((NodeId(world.settings.nodes() as u8), world.broker(leader)))
        })?;
        Some(self.cluster.send(from, to, vec![request]))
    }
}
