//! Settings of the Kafka listener: connections, the sizes of requests and responses, fetch sessions, SASL mechanisms.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::batches;
use semel_tests::wire::{self, Body, Conn, Fate, frame, produce_body};
use semel_tests::{clock, requests, wait};

use super::cases::{QUIET, all, becomes, each, same, takes_at_least};
use super::node::{Node, sized};

/// The outcome of an ApiVersions request within `limit`, with any response counted as `Answered(0)`.
fn probe(conn: &mut Conn, limit: Duration) -> Result<Fate> {
    conn.provoke(&frame(18, 0, 1, &Body::new()), limit).map(sizeless)
}

fn sizeless(fate: Fate) -> Fate {
    if matches!(fate, Fate::Answered(_)) { ANSWERED } else { fate }
}

const ANSWERED: Fate = Fate::Answered(0);

/// A connection that is served, as soon as the node has noticed that earlier ones are closed.
fn served(node: &Node) -> Result<Conn> {
    wait::until("a connection", wire::LIMIT, || {
        let mut conn = node.conn()?;
        Ok((probe(&mut conn, wire::LIMIT)? == ANSWERED).then_some(conn))
    })
}

/// With a limit of two, a third connection is closed or left waiting until another ends.
fn third_connection(node: &Node, is_closed: bool) -> Result<()> {
    let (first, _second) = (served(node)?, served(node)?);
    let mut third = node.conn()?;
    if is_closed {
        same(probe(&mut third, wire::LIMIT)?, Fate::Closed)?;
        drop(first);
        return served(node).map(drop);
    }
    same(probe(&mut third, QUIET)?, Fate::Silent)?;
    drop(first);
    same(sizeless(third.fate(wire::LIMIT)?), ANSWERED)
}

#[test]
fn connections_beyond_the_limits_wait_or_are_closed() -> Result<()> {
    each(&[("max.connections=2", false), ("max.connections.per.ip=2", true)], |(setting, is_closed)| {
        third_connection(&Node::start(&[setting])?, is_closed)
    })
}

#[test]
fn the_limits_of_connections_change_while_the_broker_runs() -> Result<()> {
    let node = Node::start(&[])?;
    each(&[("max.connections", false), ("max.connections.per.ip", true)], |(name, is_closed)| {
        node.set_default(name, Some("2"))?;
        third_connection(&node, is_closed)?;
        // It needs a connection itself, which is refused until the node has noticed that the others are closed.
        becomes(true, || Ok(node.set_default(name, None).is_ok()))?;
        [served(&node)?, served(&node)?, served(&node)?].iter_mut().try_for_each(Conn::api_versions)
    })
}

/// Kafka's combined broker and controller starts with none of these.
#[test]
fn semel_refuses_to_start_without_connections_and_serves_no_request_above_one_byte() -> Result<()> {
    each(&["max.connections", "max.connections.per.ip"], |name| {
        let refusal = Node::start(&[&format!("{name}=0")]).err().context("the node started")?;
        ensure!(format!("{refusal:#}").contains(name), "{refusal:#}");
        Ok(())
    })?;
    same(probe(&mut Node::start(&["socket.request.max.bytes=1"])?.conn()?, wire::LIMIT)?, Fate::Closed)
}

#[test]
fn an_idle_connection_is_closed() -> Result<()> {
    let node = Node::start(&["connections.max.idle.ms=1500"])?;
    takes_at_least(1500, || same(served(&node)?.fate(wire::LIMIT)?, Fate::Closed))
}

/// The built-in limit is ten minutes.
#[test]
fn long_a_negative_idle_limit_closes_nothing() -> Result<()> {
    let node = Node::start(&["connections.max.idle.ms=-1"])?;
    same(served(&node)?.fate(Duration::from_secs(620))?, Fate::Silent)
}

/// A Produce request for an unknown topic whose length field says `bytes`.
fn request_of(bytes: usize) -> Vec<u8> {
    let with =
        |value_bytes| frame(0, 7, 1, &produce_body("unknown", 1, &[(0, &sized(0, value_bytes).encode())]));
    let overhead = with(bytes).len() - 4 - bytes;
    with(bytes - overhead)
}

#[test]
fn requests_are_limited_in_size_and_in_sum() -> Result<()> {
    const LIMIT: usize = 1_000_000;
    each(&[(LIMIT.to_string().as_str(), true), ("-1", false)], |(queued, is_limited)| {
        let node = Node::start(&[
            &format!("socket.request.max.bytes={LIMIT}"),
            &format!("queued.max.request.bytes={queued}"),
        ])?;
        let outcome = |bytes| node.conn()?.provoke(&request_of(bytes), wire::LIMIT).map(sizeless);
        same([outcome(LIMIT)?, outcome(LIMIT + 1)?], [ANSWERED, Fate::Closed])
            .context("the size of one request")?;

        // Requests that lack their last byte hold memory. Semel lets one connection pass the limit, so it takes two.
        let request = request_of(LIMIT);
        let mut holders = [node.conn()?, node.conn()?];
        for holder in &mut holders {
            holder.stream.set_write_timeout(Some(QUIET))?;
            // A node that has stopped reading is what is tested.
            drop(holder.stream.write_all(&request[..request.len() - 1]));
        }
        if !is_limited {
            return same(outcome(LIMIT)?, ANSWERED);
        }
        let mut waiting = wait::until("a request that waits", wire::LIMIT, || {
            let mut conn = node.conn()?;
            Ok((conn.provoke(&request_of(50_000), QUIET)? == Fate::Silent).then_some(conn))
        })?;
        drop(holders);
        same(sizeless(waiting.fate(wire::LIMIT)?), ANSWERED)
    })
}

#[test]
fn fetches_are_limited_in_size_and_in_sessions() -> Result<()> {
    // Kafka divides the slots among eight shards.
    each(&[(1024, 1, 0), (2200, 3, 8)], |(bytes, batch_count, slots)| {
        let node = Node::start(&[
            &format!("fetch.max.bytes={bytes}"),
            &format!("max.incremental.fetch.session.cache.slots={slots}"),
        ])?;
        let mut topic = node.topic(&[])?;
        (0..5).try_for_each(|_| topic.append(&sized(clock::unix_ms(), 600)))?;
        let fetched = topic.conn.fetch(&topic.name, 0, 0, 1 << 20)?;
        let request = m::FetchRequest { session_epoch: 0, ..requests::fetch(&topic.name, 0, 0, 1 << 20) };
        let mut sessions = 0;
        for _ in 0..16 {
            sessions += i32::from(topic.client.ask(11, request.clone())?.session_id != 0);
        }
        all([
            same(batches(&fetched.records).count(), batch_count).context("batches"),
            same(sessions, slots).context("sessions"),
        ])
    })
}

#[test]
fn semel_offers_the_sasl_mechanisms_that_are_enabled() -> Result<()> {
    let mechanisms = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
    each(&mechanisms, |enabled| {
        let node = Node::start(&[&format!("sasl.enabled.mechanisms={enabled}")])?;
        same(node.conn()?.provoke(&frame(3, 1, 1, &Body::new().i32(-1)), wire::LIMIT)?, Fate::Closed)?;
        each(&mechanisms, |asked| {
            let answer = node.client()?.ask(1, m::SaslHandshakeRequest { mechanism: asked.into() })?;
            let expected = if asked == enabled { E::None } else { E::UnsupportedSaslMechanism };
            same((answer.error_code, answer.mechanisms), (expected, vec![enabled.into()]))
        })
    })
}
