//! Settings that decide when a group is assigned, where standby tasks go, and what streams members are told.

use anyhow::{Context as _, Result};
use semel_kafka_wire::{ErrorCode as E, messages as m};

use super::cases::{at_once, becomes, each, same, takes_at_least};
use super::members::Protocol::{Consumer, Share, Streams};
use super::members::{INPUT, Member, start};
use super::node::{GROUP, Node, alter, try_alter};

const NO_DELAY: &str = "group.streams.initial.rebalance.delay.ms=0";
const MISSING_CLIENT_TAGS: i8 = 6;

fn set(node: &Node, group: &str, name: &str, value: &str) -> Result<()> {
    alter(&mut node.client()?, GROUP, group, name, Some(value))
}

#[test]
fn semel_keeps_the_assignment_interval_of_the_group_or_else_the_brokers() -> Result<()> {
    let node = start(&[
        NO_DELAY,
        "group.consumer.assignment.interval.ms=700",
        "group.share.assignment.interval.ms=700",
        "group.streams.assignment.interval.ms=700",
    ])?;
    let protocols = [
        (Consumer, "consumer.assignment.interval.ms"),
        (Share, "share.assignment.interval.ms"),
        (Streams, "streams.assignment.interval.ms"),
    ];
    let cases: Vec<_> = protocols
        .into_iter()
        .flat_map(|protocol| [(protocol, None, 700), (protocol, Some("1400"), 1400)])
        .collect();
    let (all_joined, topics) = (std::sync::Barrier::new(cases.len()), [INPUT, "changelog"]);
    at_once(&cases, |((protocol, name), own, millis)| {
        let group = format!("{protocol:?}{millis}");
        let is_set = own.map_or(Ok(()), |own| set(&node, &group, name, own));
        takes_at_least(millis, || {
            let member = is_set.and_then(|()| Member::joined(&node, protocol, &group, "a"));
            if all_joined.wait().is_leader() {
                let grown = |name: &str| m::create_partitions::CreatePartitionsTopic {
                    name: name.to_owned().into(),
                    count: 2,
                    assignments: None,
                };
                let request = m::CreatePartitionsRequest {
                    topics: topics.map(grown).into(),
                    timeout_ms: 30_000,
                    validate_only: false,
                };
                node.client()?.ask(3, request)?;
            }
            let mut member = member?;
            let first = member.epoch;
            becomes((E::None, true), || Ok((member.heartbeat()?, member.epoch > first)))
        })
    })
}

#[test]
fn semel_keeps_intervals_within_the_brokers_bounds() -> Result<()> {
    let node = Node::start(&[
        "group.consumer.min.assignment.interval.ms=10",
        "group.consumer.max.assignment.interval.ms=100",
        "group.share.min.assignment.interval.ms=20",
        "group.share.max.assignment.interval.ms=200",
        "group.streams.min.assignment.interval.ms=30",
        "group.streams.max.assignment.interval.ms=300",
        "group.streams.min.task.offset.interval.ms=40",
    ])?;
    let mut client = node.client()?;
    let bounds = [
        ("consumer.assignment.interval.ms", 10, 100),
        ("share.assignment.interval.ms", 20, 200),
        ("streams.assignment.interval.ms", 30, 300),
        ("streams.task.offset.interval.ms", 40, i64::from(i32::MAX)),
    ];
    each(&bounds, |(name, min, max)| {
        each(
            &[(min - 1, E::InvalidConfig), (min, E::None), (max, E::None), (max + 1, E::InvalidConfig)],
            |(value, expected)| {
                same(try_alter(&mut client, GROUP, name, name, Some(&i64::to_string(&value)))?, expected)
            },
        )
    })
}

#[test]
fn streams_members_are_told_the_settings_of_their_group_or_else_the_brokers() -> Result<()> {
    let node = start(&[
        NO_DELAY,
        "group.streams.acceptable.recovery.lag=7",
        "group.streams.task.offset.interval.ms=20000",
    ])?;
    let mut member = Member::new(&node, Streams, "g", "a")?;
    member.version = 1;
    let mut told = || {
        same(member.heartbeat()?, E::None)?;
        Ok((member.response.acceptable_recovery_lag, member.response.task_offset_interval_ms))
    };
    same(told()?, (7, 20_000))?;
    set(&node, "g", "streams.acceptable.recovery.lag", "0")?;
    set(&node, "g", "streams.task.offset.interval.ms", "15000")?;
    becomes((0, 15_000), told)?;

    same(
        try_alter(&mut member.client, GROUP, "g", "streams.assignor.name", Some("other"))?,
        E::InvalidConfig,
    )?;
    set(&node, "g", "streams.assignor.name", "sticky")?;
    let request = m::StreamsGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    same(member.client.ask(1, request)?.groups[0].assignor_name.as_deref(), Some("sticky"))
}

#[test]
fn semel_puts_a_standby_in_another_zone_and_names_missing_tags() -> Result<()> {
    let node = start(&[
        NO_DELAY,
        "group.streams.num.standby.replicas=1",
        "group.streams.rack.aware.assignment.tags=zone",
    ])?;
    set(&node, "untagged", "streams.rack.aware.assignment.tags", "")?;
    each(&[("tagged", [0, 0, 1]), ("untagged", [0, 1, 0])], |(group, expected)| {
        let mut members = Vec::new();
        for (id, zone) in [("a", "east"), ("b", "east"), ("c", "west")] {
            let mut member = Member::new(&node, Streams, group, id)?;
            member.zone = Some(zone);
            same(member.heartbeat()?, E::None)?;
            members.push(member);
        }
        becomes(expected.to_vec(), || {
            members.iter_mut().map(|member| member.heartbeat().map(|_| member.standby.len())).collect()
        })
    })?;
    // Older clients do not know the status.
    each(&[(0, false), (1, true)], |(version, is_told)| {
        let mut member = Member::new(&node, Streams, &node.unique_name(), "a")?;
        member.version = version;
        same(member.heartbeat()?, E::None)?;
        let statuses = member.response.status.context("statuses")?;
        same(statuses.iter().any(|status| status.status_code == MISSING_CLIENT_TAGS), is_told)
    })
}
