//! What a topic takes, and what of it is there afterwards: nulls, times from the future, sizes after unpacking.
//! Each is a fault that somebody met elsewhere.

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::{Batch, HEADER, zstd_bomb};
use semel_tests::node::{Dev, Kind};
use semel_tests::typed::Client;
use semel_tests::wire::{self, Conn, code};
use semel_tests::{batch, clock, requests, wait};

const HOUR_MS: i64 = 3_600_000;

/// A null value was stored as an empty one, or the other way round.
#[test]
fn null_is_not_empty() -> Result<()> {
    let mut node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("t", 1, &[])?;
    let records: [batch::KeyValue<'_>; 4] =
        [(Some(b"k"), None), (Some(b"k"), Some(b"")), (None, Some(b"v")), (Some(b""), Some(b"v"))];
    let sent = Batch::of(clock::unix_ms(), &records).encode();
    ensure!(conn.produce("t", 0, &sent)?.code == code::NONE);
    let got = conn.fetch("t", 0, 0, 1 << 20)?.records;
    ensure!(got[HEADER..] == sent[HEADER..], "{got:?}");

    conn.create_topic("compacted", 1, &[("cleanup.policy", "compact")])?;
    let without_key = Batch::of(clock::unix_ms(), &[(None, Some(b"v"))]);
    let refused = Client::open(node.kafka())?.produce_batch(9, None, "compacted", 0, &without_key)?;
    ensure!(refused == (E::InvalidRecord, -1), "{refused:?}");
    node.stop()
}

/// The limit of a batch counts as it is stored, not as it came.
#[test]
fn a_batch_is_measured_unpacked_where_it_is_stored_unpacked() -> Result<()> {
    let mut node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    let size = 10_000_000_u64;
    let mut head = Vec::new();
    let mut inner = vec![0, 0, 0, 2, b'k'];
    batch::varint(&mut inner, i64::try_from(size)?);
    batch::varint(&mut head, i64::try_from(inner.len() as u64 + size + 1)?);
    head.extend_from_slice(&inner);
    let packed = Batch {
        attributes: 4,
        records: zstd_bomb(&head, head.len() as u64 + size + 1),
        ..Batch::of(clock::unix_ms(), &[(Some(b"k"), None)])
    };
    let bytes = packed.encode();
    ensure!(bytes.len() < 2000, "{} bytes", bytes.len());
    conn.create_topic("packed", 1, &[("max.message.bytes", "2000")])?;
    ensure!(conn.produce("packed", 0, &bytes)?.code == code::NONE, "kept as it came");
    conn.create_topic("t", 1, &[("max.message.bytes", "2000"), ("compression.type", "uncompressed")])?;
    let refused = conn.produce("t", 0, &bytes)?;
    ensure!(refused.code == code::MESSAGE_TOO_LARGE && refused.base_offset == -1, "{refused:?}");
    ensure!(conn.list_offset("t", 0, -1)?.2 == 0, "something was stored");
    node.stop()
}

/// Records of a clock that was wrong by years kept segments for ever.
#[test]
fn times_from_the_future() -> Result<()> {
    let mut node = Dev::set(&["log.retention.check.interval.ms=500"])?;
    let mut conn = Conn::open(node.kafka())?;
    let mut client = Client::open(node.kafka())?;
    let limit = HOUR_MS.to_string();
    conn.create_topic("limited", 1, &[("message.timestamp.after.max.ms", &*limit)])?;
    let now = clock::unix_ms();
    for (ahead, expected) in [(2 * HOUR_MS, E::InvalidTimestamp), (HOUR_MS / 2, E::None)] {
        let record = Batch::of(now + ahead, &[(None, Some(b"x"))]);
        let (code, _) = client.produce_batch(9, None, "limited", 0, &record)?;
        ensure!(code == expected, "{ahead} ms ahead: {code:?}");
    }
    // Where they are taken, they don't outlast what is kept by time.
    let (years, any) = (10 * 365 * 24 * HOUR_MS, i64::MAX.to_string());
    let configs = [("message.timestamp.after.max.ms", &*any), ("retention.ms", "1000")];
    conn.create_topic("free", 1, &configs)?;
    let record = Batch::of(now + years, &[(None, Some(b"x"))]).encode();
    ensure!(conn.produce("free", 0, &record)?.code == code::NONE);
    if node.kind() == Kind::Semel {
        // Kafka keeps them for ten years and a second.
        wait::until("the record to be too old", wire::LIMIT, || {
            Ok((conn.list_offset("free", 0, -2)?.2 == 1).then_some(()))
        })?;
    } else {
        let (code, _, offset) = conn.list_offset("free", 0, now + years - 1)?;
        ensure!((code, offset) == (0, 0), "{code}, {offset}");
    }
    node.stop()
}

/// A client can only tell its user which records were bad, and which were just beside them, if the broker says so (KIP-467).
#[test]
fn a_refusal_names_the_records_that_are_to_blame() -> Result<()> {
    let mut node = Dev::start()?;
    let configs = [("cleanup.policy", "compact"), ("message.timestamp.after.max.ms", "1000")];
    Conn::open(node.kafka())?.create_topic("t", 1, &configs)?;
    let (good, bad): (batch::KeyValue<'_>, _) = ((Some(b"k"), None), (None, None));
    for (batch, code, places) in [
        (Batch::of(clock::unix_ms(), &[good, bad, good, bad]), E::InvalidRecord, [1, 3]),
        (Batch::of(clock::unix_ms() + HOUR_MS, &[good, good]), E::InvalidTimestamp, [0, 1]),
    ] {
        let request =
            m::ProduceRequest { acks: 1, timeout_ms: 0, ..requests::produce("t", 0, batch.encode()) };
        let answer = Client::open(node.kafka())?.ask(9, request)?;
        let answer = &answer.responses[0].partition_responses[0];
        let named = answer.record_errors.iter().map(|one| one.batch_index);
        ensure!(answer.error_code == code && named.eq(places), "{answer:?}");
    }
    node.stop()
}

/// A Zstandard frame that holds `plain` as it is.
fn zstd(plain: &Batch) -> Batch {
    let records = semel_tests::batch::zstd_bomb(&plain.records, plain.records.len() as u64 + 1);
    Batch { attributes: 4, records, ..plain.clone() }
}

#[test]
fn semel_checks_compressed_batches_unless_their_producers_are_trusted() -> Result<()> {
    let mut node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("checked", 1, &[("max.decompressed.message.bytes", "100")])?;
    conn.create_topic("trusted", 1, &[("semel.compressed.validation", "false")])?;
    let of = |values: &[&[u8]]| {
        let mut batch =
            Batch::of(clock::unix_ms(), &values.iter().map(|value| (None, Some(*value))).collect::<Vec<_>>());
        // The count of headers, which the frame adds as a run of one zero.
        batch.records.pop();
        zstd(&batch)
    };
    ensure!(conn.produce("checked", 0, &of(&[b"a", b"b"]).encode())?.code == 0);
    for (what, batch) in [
        (
            "the gzip bit over plain bytes",
            Batch { attributes: 1, ..Batch::of(clock::unix_ms(), &[(None, Some(b"a"))]) },
        ),
        ("more records than claimed", Batch { count: 1, last_offset_delta: 0, ..of(&[b"a", b"b"]) }),
        ("fewer records than claimed", Batch { count: 3, last_offset_delta: 2, ..of(&[b"a", b"b"]) }),
        ("a record over the limit", of(&[&[7; 101]])),
    ] {
        let code = conn.produce("checked", 0, &batch.encode())?.code;
        // CORRUPT_MESSAGE, INVALID_RECORD.
        ensure!([2, 87].contains(&code), "{what}: {code}");
        ensure!(conn.produce("trusted", 0, &batch.encode())?.code == 0, "{what}");
    }
    ensure!(conn.list_offset("checked", 0, -1)?.2 == 2);
    let both = [("semel.compressed.validation", "false"), ("max.decompressed.message.bytes", "100")];
    conn.create_topic("limited", 1, &both)?;
    ensure!(conn.produce("limited", 0, &of(&[&[7; 101]]).encode())?.code != 0);
    node.stop()
}
