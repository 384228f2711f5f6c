//! Settings that decide which records a share group gets, how often and for how long.

use anyhow::{Context as _, Result};
use semel_kafka_wire::messages::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData,
};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_model::TopicId;
use semel_tests::batch::Batch;
use semel_tests::{clock, wait, wire};

use super::cases::{QUIET, all, at_once, becomes, same, stays, takes_at_least};
use super::members::{INPUT, Member, Protocol, patiently, start};
use super::node::{Configs, GROUP, HOUR, MINUTE, Node, alter};

const RELEASE: i8 = 2;
const RENEW: i8 = 4;
const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");
const LONG_LOCK: (&str, &str) = ("share.record.lock.duration.ms", "60000");

/// The only member of a share group, with its session.
struct Worker {
    member: Member,
    group: String,
    topic_id: TopicId,
    session_epoch: i32,
    /// From the last response.
    lock_timeout_ms: i32,
}

impl Worker {
    /// Joins a new group with these settings of its own.
    fn join(node: &Node, configs: Configs<'_>) -> Result<Self> {
        let (group, mut client) = (node.unique_name(), node.client()?);
        configs.iter().try_for_each(|(name, value)| alter(&mut client, GROUP, &group, name, Some(value)))?;
        let member = Member::joined(node, Protocol::Share, &group, "a")?;
        Ok(Self { member, group, topic_id: client.topic_id(INPUT)?, session_epoch: 0, lock_timeout_ms: 0 })
    }

    fn fetch(&mut self, acknowledged: Option<(i64, i8)>, max_records: i32) -> Result<PartitionData> {
        let batch = |(offset, kind)| AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![kind],
        };
        let acknowledgement_batches = acknowledged.map(batch).into_iter().collect();
        let partitions = vec![FetchPartition { partition_index: 0, acknowledgement_batches }];
        let wants_records = i32::from(max_records > 0);
        let request = m::ShareFetchRequest {
            group_id: Some(self.group.as_str().into()),
            member_id: Some("a".into()),
            share_session_epoch: self.session_epoch,
            max_wait_ms: 100 * wants_records,
            max_bytes: wants_records << 20,
            max_records,
            batch_size: max_records,
            share_acquire_mode: 1,
            is_renew_ack: acknowledged.is_some_and(|(_, kind)| kind == RENEW),
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions }],
            ..Default::default()
        };
        let answer = self.member.client.ask(2, request)?;
        same(answer.error_code, E::None).context("ShareFetch")?;
        (self.session_epoch, self.lock_timeout_ms) =
            (self.session_epoch + 1, answer.acquisition_lock_timeout_ms);
        Ok(answer.responses.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default())
    }

    /// The offsets that one fetch acquires.
    fn poll(&mut self, max_records: i32) -> Result<Vec<i64>> {
        // Kafka creates the partition's state in the course of heartbeats.
        same(self.member.heartbeat()?, E::None)?;
        let acquired = self.fetch(None, max_records)?.acquired_records;
        Ok(acquired.iter().flat_map(|range| range.first_offset..=range.last_offset).collect())
    }

    fn next(&mut self) -> Result<i64> {
        wait::until("a record", wire::LIMIT, || Ok(self.poll(1)?.first().copied()))
    }

    fn acknowledge(&mut self, offset: i64, kind: i8) -> Result<E> {
        Ok(self.fetch(Some((offset, kind)), 0)?.acknowledge_error_code)
    }
}

#[test]
fn a_share_group_begins_and_ends_where_its_settings_say() -> Result<()> {
    let node = start(&[])?;
    let mut topic = node.existing(INPUT)?;
    topic.append_aged(&[3 * HOUR, 90 * MINUTE, MINUTE])?;
    let resets = [("earliest", 0), ("by_duration:P1D", 0), ("by_duration:PT2H", 1), ("by_duration:PT10M", 2)];
    let from_the_past = at_once(&resets, |(reset, first)| {
        same(Worker::join(&node, &[("share.auto.offset.reset", reset)])?.next()?, first)
    });

    let producer = topic.client.init_transactions("open")?;
    same(patiently(|| Ok((topic.client.add_partition("open", producer, INPUT, 0)?, ())))?.0, E::None)?;
    same(topic.client.produce_in(9, "open", producer, INPUT, 0, 0)?, (E::None, 3))?;
    let isolated = at_once(&[("read_uncommitted", 4), ("read_committed", 3)], |(level, count)| {
        acquires(&mut Worker::join(&node, &[EARLIEST, ("share.isolation.level", level)])?, count)
    });

    // Records are written until one arrives, as nothing tells when the group has fixed its start.
    let mut worker = Worker::join(
        &node,
        &[("share.auto.offset.reset", "latest"), ("share.isolation.level", "read_uncommitted")],
    )?;
    let first = wait::until("a new record", wire::LIMIT, || {
        topic.append_aged(&[0])?;
        Ok(worker.poll(1)?.first().copied())
    })?;
    all([from_the_past, isolated, same(first >= 4, true).context("latest")])
}

/// The worker gets so many records and no more, as long as it acknowledges none.
fn acquires(worker: &mut Worker, expected: usize) -> Result<()> {
    let mut count = 0;
    becomes(true, || {
        count += worker.poll(500)?.len();
        Ok(count >= expected)
    })?;
    same(count, expected)?;
    stays(0, QUIET, || Ok(worker.poll(500)?.len()))
}

#[test]
fn records_are_delivered_and_locked_within_the_limits_of_the_group_or_else_the_brokers() -> Result<()> {
    let node = start(&[
        "group.share.delivery.count.limit=3",
        "group.share.partition.max.record.locks=150",
        "group.share.min.record.lock.duration.ms=1000",
        "group.share.record.lock.duration.ms=2000",
    ])?;
    let mut topic = node.existing(INPUT)?;
    topic.append_aged(&[0; 10])?;
    (0..20).try_for_each(|_| topic.append(&Batch::of(clock::unix_ms(), &[(None, Some(&b"job"[..])); 10])))?;
    // Without a value of the group's own, the brokers' counts.
    let join = |base: Configs<'_>, name: &str, own: Option<&str>| {
        Worker::join(&node, &[base, own.map(|own| (name, own)).as_slice()].concat())
    };
    all([
        at_once(&[(None, 3), (Some("2"), 2), (Some("10"), 10)], |(own, expected)| {
            let (mut worker, mut deliveries) =
                (join(&[EARLIEST, LONG_LOCK], "share.delivery.count.limit", own)?, 0);
            while worker.next()? == 0 && deliveries <= expected {
                deliveries += 1;
                same(worker.acknowledge(0, RELEASE)?, E::None)?;
            }
            same(deliveries, expected).context("deliveries")
        }),
        at_once(&[(None, 150), (Some("100"), 100), (Some("4000"), 210)], |(own, expected)| {
            acquires(&mut join(&[EARLIEST, LONG_LOCK], "share.partition.max.record.locks", own)?, expected)
                .context("locks")
        }),
        at_once(&[(None, 2000), (Some("1000"), 1000), (Some("3000"), 3000)], |(own, millis)| {
            let mut worker = join(&[EARLIEST], "share.record.lock.duration.ms", own)?;
            takes_at_least(millis, || {
                same(worker.next()?, 0)?;
                same(u64::try_from(worker.lock_timeout_ms)?, millis)?;
                becomes(true, || Ok(worker.poll(1)?.contains(&0)))
            })
            .context("the lock's duration")
        }),
        at_once(&[("true", E::None), ("false", E::InvalidRecordState)], |(own, expected)| {
            let mut worker = join(&[EARLIEST, LONG_LOCK], "share.renew.acknowledge.enable", Some(own))?;
            let offset = worker.next()?;
            same(worker.acknowledge(offset, RENEW)?, expected).context("renewal")
        }),
    ])
}
