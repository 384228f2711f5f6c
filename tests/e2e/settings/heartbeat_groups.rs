//! Settings of the groups whose members join by a heartbeat: consumer, share and streams groups.

use anyhow::{Context as _, Result};
use semel_kafka_wire::{ErrorCode as E, messages as m};

use super::cases::{all, at_once, becomes, each, same, takes_at_least};
use super::members::Protocol::{Consumer, Share, Streams};
use super::members::{Classic, Member, Protocol, listed, start};
use super::node::{GROUP, Node, alter, try_alter};

fn set(node: &Node, group: &str, name: &str, value: &str) -> Result<()> {
    alter(&mut node.client()?, GROUP, group, name, Some(value))
}

/// A silent member is told this interval, and is removed after this session timeout.
fn expires(node: &Node, protocol: Protocol, group: &str, interval_ms: i32, timeout_ms: u64) -> Result<()> {
    takes_at_least(timeout_ms, || {
        let mut member = Member::joined(node, protocol, group, "a")?;
        same(member.interval_ms, interval_ms).context("the heartbeat interval")?;
        becomes(true, || {
            Ok(listed(&mut member.client, group)?.is_some_and(|group| group.group_state == "Empty"))
        })
    })
}

#[test]
fn members_get_the_interval_and_the_session_of_their_group_or_else_the_brokers() -> Result<()> {
    let node = start(&[
        "group.consumer.min.heartbeat.interval.ms=1",
        "group.consumer.min.session.timeout.ms=1",
        "group.consumer.heartbeat.interval.ms=201",
        "group.consumer.session.timeout.ms=1000",
        "group.share.heartbeat.interval.ms=202",
        "group.share.session.timeout.ms=1000",
        "group.streams.heartbeat.interval.ms=203",
        "group.streams.session.timeout.ms=1000",
        // Semel tells a member that waits for its first assignment to come sooner.
        "group.streams.initial.rebalance.delay.ms=0",
    ])?;
    let protocols = [
        (Consumer, 201, "consumer.heartbeat.interval.ms", "consumer.session.timeout.ms"),
        (Share, 202, "share.heartbeat.interval.ms", "share.session.timeout.ms"),
        (Streams, 203, "streams.heartbeat.interval.ms", "streams.session.timeout.ms"),
    ];
    at_once(&protocols, |(protocol, default_interval_ms, interval, timeout)| {
        at_once(&[None, Some((700, 2500)), Some((1, 2))], |own| {
            let (interval_ms, timeout_ms) = own.unwrap_or((default_interval_ms, 1000));
            let group = format!("{protocol:?}{timeout_ms}");
            if own.is_some() {
                set(&node, &group, interval, &interval_ms.to_string())?;
                set(&node, &group, timeout, &timeout_ms.to_string())?;
            }
            expires(&node, protocol, &group, interval_ms, timeout_ms)
        })
    })
}

#[test]
fn a_groups_own_settings_keep_within_the_brokers_bounds() -> Result<()> {
    let node = Node::start(&[
        "group.consumer.min.heartbeat.interval.ms=100",
        "group.consumer.max.heartbeat.interval.ms=6000",
        "group.consumer.min.session.timeout.ms=7000",
        "group.consumer.max.session.timeout.ms=90000",
        "group.share.min.record.lock.duration.ms=1000",
        "group.share.max.record.lock.duration.ms=3600000",
        "group.share.min.delivery.count.limit=3",
        "group.share.max.delivery.count.limit=7",
        "group.share.min.partition.max.record.locks=200",
        "group.share.max.partition.max.record.locks=3000",
        "group.share.min.heartbeat.interval.ms=200",
        "group.share.max.heartbeat.interval.ms=6200",
        "group.share.min.session.timeout.ms=7200",
        "group.share.max.session.timeout.ms=92000",
        "group.streams.min.heartbeat.interval.ms=300",
        "group.streams.max.heartbeat.interval.ms=6300",
        "group.streams.min.session.timeout.ms=7300",
        "group.streams.max.session.timeout.ms=93000",
        "group.streams.max.standby.replicas=1",
    ])?;
    let mut client = node.client()?;
    let bounds = [
        ("consumer.heartbeat.interval.ms", 100, 6000),
        ("consumer.session.timeout.ms", 7000, 90_000),
        ("share.record.lock.duration.ms", 1000, 3_600_000),
        ("share.delivery.count.limit", 3, 7),
        ("share.partition.max.record.locks", 200, 3000),
        ("share.heartbeat.interval.ms", 200, 6200),
        ("share.session.timeout.ms", 7200, 92_000),
        ("streams.heartbeat.interval.ms", 300, 6300),
        ("streams.session.timeout.ms", 7300, 93_000),
        ("streams.num.standby.replicas", 0, 1),
    ];
    each(&bounds, |(name, min, max)| {
        each(
            &[(min - 1, E::InvalidConfig), (min, E::None), (max, E::None), (max + 1, E::InvalidConfig)],
            |(value, expected)| {
                same(try_alter(&mut client, GROUP, name, name, Some(&i32::to_string(&value)))?, expected)
            },
        )
    })
}

#[test]
fn a_full_group_takes_no_further_member() -> Result<()> {
    each(&[[1, 2, 3], [2, 1, 1]], |[consumer, share, streams]| {
        let node = start(&[
            &format!("group.consumer.max.size={consumer}"),
            &format!("group.share.max.size={share}"),
            &format!("group.streams.max.size={streams}"),
        ])?;
        each(&[(Consumer, consumer), (Share, share), (Streams, streams)], |(protocol, size)| {
            let group = format!("{protocol:?}");
            (0..size)
                .try_for_each(|id: i32| Member::joined(&node, protocol, &group, &id.to_string()).map(drop))?;
            same(Member::new(&node, protocol, &group, "last")?.heartbeat()?, E::GroupMaxSizeReached)
        })
    })
}

#[test]
fn semel_tells_a_small_group_the_shortest_interval() -> Result<()> {
    // Below some milliseconds for each member, the number of members decides.
    each(&[("1", 10..=100), ("2000", 2000..=2000)].each_ref(), |(shortest, expected)| {
        let node = start(&[&format!("semel.group.consumer.min.heartbeat.interval.ms={shortest}")])?;
        let interval_ms = Member::joined(&node, Consumer, "g", "a")?.interval_ms;
        same(expected.contains(&interval_ms), true).with_context(|| format!("{interval_ms} ms"))
    })
}

#[test]
fn the_first_assignor_is_the_default_and_unlisted_ones_are_refused() -> Result<()> {
    let cases = [("range,uniform", "range", E::None), ("uniform", "uniform", E::UnsupportedAssignor)];
    each(&cases, |(assignors, default, for_range)| {
        let node = start(&[&format!("group.consumer.assignors={assignors}")])?;
        let mut member = Member::joined(&node, Consumer, "default", "a")?;
        let request =
            m::ConsumerGroupDescribeRequest { group_ids: vec!["default".into()], ..Default::default() };
        same(&*member.client.ask(1, request)?.groups[0].assignor_name, default)?;
        let mut member = Member::new(&node, Consumer, "chosen", "a")?;
        member.assignor = Some("range");
        same(member.heartbeat()?, for_range)
    })
}

#[test]
fn groups_with_members_change_protocol_as_the_policy_allows() -> Result<()> {
    let cases = [
        ("disabled", false, false),
        ("upgrade", true, false),
        ("downgrade", false, true),
        ("bidirectional", true, true),
    ];
    each(&cases, |(policy, upgrades, downgrades)| {
        let node = start(&[&format!("group.consumer.migration.policy={policy}")])?;
        Classic::new(&node, "up", 60_000)?.lead()?;
        let code = Member::new(&node, Consumer, "up", "a")?.heartbeat()?;
        same(code, if upgrades { E::None } else { E::GroupIdNotFound }).context("the upgrade")?;

        let mut last = Member::joined(&node, Consumer, "down", "a")?;
        let code = Classic::new(&node, "down", 60_000)?.join()?;
        same(code, if policy == "disabled" { E::InconsistentGroupProtocol } else { E::None })
            .context("a classic member")?;
        last.epoch = -1;
        same(last.heartbeat()?, E::None)?;
        let group = listed(&mut last.client, "down")?.context("the group")?;
        same(&*group.group_type, if downgrades { "classic" } else { "consumer" })
    })
}

#[test]
fn only_the_listed_rebalance_protocols_are_served() -> Result<()> {
    let cases = [("classic,consumer", Consumer), ("classic,streams", Streams), ("classic,share", Share)];
    each(&cases, |(protocols, listed)| {
        let node = start(&[&format!("group.coordinator.rebalance.protocols={protocols}")])?;
        Classic::new(&node, "classic", 60_000)?.lead()?;
        each(&[Consumer, Streams, Share], |protocol| {
            // Share groups depend on their feature alone.
            let is_served = protocol == listed || protocol == Share;
            let code = Member::new(&node, protocol, &node.unique_name(), "a")?.heartbeat()?;
            same(code, if is_served { E::None } else { E::UnsupportedVersion })
        })
    })
}

/// Sends every member's heartbeat; gives the numbers of active and of standby tasks.
fn tasks(members: &mut [Member]) -> Result<(usize, usize)> {
    members.iter_mut().try_fold((0, 0), |(active, standby), member| {
        same(member.heartbeat()?, E::None)?;
        Ok((active + member.active.len(), standby + member.standby.len()))
    })
}

#[test]
fn streams_groups_wait_for_members_and_keep_standbys_as_set() -> Result<()> {
    let node =
        start(&["group.streams.initial.rebalance.delay.ms=3600000", "group.streams.num.standby.replicas=1"])?;
    let mut waiting = [Member::joined(&node, Streams, "waiting", "a")?];
    // The longest of these delays is beyond the built-in one, which the waiting group would have by then.
    let cases = [("inherits", 0, None, 1), ("none", 0, Some("0"), 0), ("two", 3500, Some("2"), 2)];
    let assigned = at_once(&cases, |(group, delay_ms, own, standbys)| {
        set(&node, group, "streams.initial.rebalance.delay.ms", &u64::to_string(&delay_ms))?;
        own.map_or(Ok(()), |own| set(&node, group, "streams.num.standby.replicas", own))?;
        let mut members = Vec::new();
        takes_at_least(delay_ms, || {
            for id in ["a", "b", "c"] {
                members.push(Member::joined(&node, Streams, group, id)?);
            }
            becomes(1, || Ok(tasks(&mut members)?.0))
        })?;
        becomes(((1, standbys), true), || {
            let tasks = tasks(&mut members)?;
            Ok((
                tasks,
                listed(&mut members[0].client, group)?.is_some_and(|group| group.group_state == "Stable"),
            ))
        })
    });
    all([assigned, same(tasks(&mut waiting)?, (0, 0)).context("the group with the brokers' delay")])
}
