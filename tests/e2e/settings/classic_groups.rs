//! Settings of classic groups and of committed offsets.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::{clock, requests, wait};

use super::cases::{all, at_once, becomes, each, same, takes_at_least};
use super::members::{Classic, INPUT, commit, listed, start};
use super::node::Node;

fn session_timeouts(node: &Node, cases: &[(i32, bool)]) -> Result<()> {
    each(cases, |(timeout_ms, is_accepted)| {
        let code = Classic::new(node, &format!("session{timeout_ms}"), timeout_ms)?.request_id()?;
        same(code, if is_accepted { E::MemberIdRequired } else { E::InvalidSessionTimeout })
    })
}

fn metadata_lengths(node: &Node, cases: &[(usize, E)]) -> Result<()> {
    each(cases, |(length, expected)| {
        same(commit(&mut node.client()?, "offsets", INPUT, &"x".repeat(length))?, expected)
    })
}

/// The answer to a second member's first JoinGroup.
fn second_member(node: &Node, first: &mut Classic, group: &str) -> Result<E> {
    same(first.heartbeat()?, E::None)?;
    Classic::new(node, group, 20_000)?.request_id()
}

#[test]
fn classic_groups_keep_to_their_limits_and_delays() -> Result<()> {
    let node = start(&[
        "group.min.session.timeout.ms=1000",
        "group.max.session.timeout.ms=20000",
        "group.max.size=2",
        "group.initial.rebalance.delay.ms=3500",
        "group.coordinator.append.linger.ms=300",
        "offset.metadata.max.bytes=10",
    ])?;
    let mut first = Classic::new(&node, "g", 20_000)?;
    all([
        session_timeouts(&node, &[(999, false), (1000, true), (20_000, true), (20_001, false)]),
        takes_at_least(3500, || first.lead()).context("the initial delay"),
        same(second_member(&node, &mut first, "g")?, E::MemberIdRequired),
        takes_at_least(300, || metadata_lengths(&node, &[(10, E::None)])).context("the linger"),
        metadata_lengths(&node, &[(11, E::OffsetMetadataTooLarge)]),
    ])
}

#[test]
fn classic_groups_work_at_the_least_of_their_limits() -> Result<()> {
    let node = start(&[
        "group.min.session.timeout.ms=0",
        "group.max.size=1",
        "group.initial.rebalance.delay.ms=0",
        "group.coordinator.append.linger.ms=0",
        "offset.metadata.max.bytes=0",
    ])?;
    let mut first = Classic::new(&node, "g", 20_000)?;
    first.lead()?;
    all([
        session_timeouts(&node, &[(-1, false), (0, true), (1, true)]),
        same(second_member(&node, &mut first, "g")?, E::GroupMaxSizeReached),
        metadata_lengths(&node, &[(0, E::None), (1, E::OffsetMetadataTooLarge)]),
    ])
}

#[test]
fn semel_holds_the_heartbeats_of_the_listed_clients_only() -> Result<()> {
    let node = start(&["semel.group.held.heartbeat.clients=listed"])?;
    at_once(&[("listed", true), ("librdkafka", false)], |(software, is_held)| {
        let mut member = Classic::new(&node, software, 30_000)?;
        let (client_software_name, client_software_version) = (software.into(), "1".into());
        member.client.ask(
            3,
            m::ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() },
        )?;
        member.lead()?;
        let mut heartbeat = || same(member.heartbeat()?, E::None);
        if is_held {
            return takes_at_least(2500, heartbeat);
        }
        // A loaded machine may delay one response, but not all.
        becomes(true, || {
            let began = clock::now();
            heartbeat()?;
            Ok(began.elapsed() < Duration::from_secs(1))
        })
    })
}

#[test]
fn long_offsets_outlive_their_commit_by_the_retention() -> Result<()> {
    let node = start(&["offsets.retention.minutes=1", "offsets.retention.check.interval.ms=500"])?;
    let mut client = node.client()?;
    takes_at_least(60_000, || {
        same(commit(&mut client, "g", INPUT, "")?, E::None)?;
        ensure!(listed(&mut client, "g")?.is_some());
        let request = requests::offset_fetch("g", INPUT, 0);
        wait::until("the offset to expire", Duration::from_secs(100), || {
            Ok((client.ask(7, request.clone())?.topics[0].partitions[0].committed_offset == -1).then_some(()))
        })
    })
}
