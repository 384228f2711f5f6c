//! Settings that decide which batches a topic accepts, and how it stores them.

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::ErrorCode as E;
use semel_tests::batch::{Batch, batches, zstd_bomb};
use semel_tests::clock;
use semel_tests::rng::Rng;

use super::cases::{all, each};
use super::node::{BROKER, DAY, HOUR, INT_MAX, LONG_MAX, MINUTE, Node, TOPIC, Topic, sized};

const CODEC_BITS: i16 = 7;
const LOG_APPEND_TIME_BIT: i16 = 8;

/// The same records in a Zstandard frame.
fn zstd(mut batch: Batch) -> Batch {
    // The last header count, which the frame adds as a run of one zero.
    batch.records.pop();
    Batch { attributes: 4, records: zstd_bomb(&batch.records, batch.records.len() as u64 + 1), ..batch }
}

/// The stored size of text that rewards a compressor's effort.
fn stored_size(topic: &mut Topic) -> Result<usize> {
    let mut rng = Rng::new(1);
    let words: Vec<_> = (0..40).map(|_| format!("{:x} ", rng.below(1 << 20))).collect();
    let text: String = (0..10_000).map(|_| words[rng.below(40) as usize].as_str()).collect();
    topic.append(&Batch::of(clock::unix_ms(), &[(None, Some(text.as_bytes()))]))?;
    Ok(topic.read()?.len())
}

#[test]
fn batches_are_stored_with_the_codec_and_level_that_are_set() -> Result<()> {
    let node = Node::start(&[])?;
    let codecs = [
        ("producer", [0, 4]),
        ("uncompressed", [0, 0]),
        ("gzip", [1, 1]),
        ("snappy", [2, 2]),
        ("lz4", [3, 3]),
        ("zstd", [4, 4]),
    ];
    let by_codec = node.expect(
        ["compression.type"; 2],
        &[],
        &codecs.map(|(word, bits)| (word, bits.to_vec())),
        |topic| {
            topic.append(&sized(clock::unix_ms(), 100))?;
            topic.append(&zstd(sized(clock::unix_ms(), 100)))?;
            Ok(batches(&topic.read()?).map(|batch| batch.attributes & CODEC_BITS).collect())
        },
    );
    // The least, the one that stands for the library's default, and the greatest.
    let levels = [
        ("gzip", "compression.gzip.level", ["1", "-1", "9"]),
        ("zstd", "compression.zstd.level", ["-131072", "0", "22"]),
    ];
    let by_level = each(&levels, |(codec, name, values)| {
        each(&[TOPIC, BROKER], |resource| {
            let size =
                |value| node.observe((resource, name, value), &[("compression.type", codec)], stored_size);
            let sizes = values.into_iter().map(size).collect::<Result<Vec<_>>>()?;
            // The greatest level need not beat the default, but it compresses differently.
            ensure!(sizes[0] > sizes[1].max(sizes[2]) && sizes[1] != sizes[2], "stored sizes {sizes:?}");
            Ok(())
        })
    });
    all([by_codec, by_level])
}

#[test]
fn batches_beyond_the_limits_of_size_and_time_are_refused() -> Result<()> {
    let node = Node::start(&[])?;
    let batch = sized(clock::unix_ms(), 1000);
    let [exact, less] = [0, 1].map(|less| (batch.encode().len() - less).to_string());
    let large = E::MessageTooLarge;
    let ahead_by = |offsets: [i64; 3]| {
        move |topic: &mut Topic| {
            let codes = offsets.map(|offset| topic.produce(&sized(clock::unix_ms() + offset, 1)));
            codes.into_iter().collect::<Result<Vec<_>>>()
        }
    };
    let (taken, refused) = (E::None, E::InvalidTimestamp);
    let limits = [
        ("0", vec![taken, refused, refused]),
        ("3600000", vec![taken, taken, refused]),
        (LONG_MAX, vec![taken; 3]),
    ];
    all([
        node.expect(
            ["max.message.bytes", "message.max.bytes"],
            &[],
            &[("0", large), (&less, large), (&exact, E::None), (INT_MAX, E::None)],
            |topic| topic.produce(&batch),
        ),
        node.expect(
            ["max.decompressed.message.bytes"; 2],
            &[],
            &[
                ("1", E::InvalidRecord),
                ("1000", E::InvalidRecord),
                ("1020", E::None),
                ("2147483639", E::None),
            ],
            |topic| {
                topic.append(&batch).context("the limit is for compressed batches only")?;
                topic.produce(&zstd(batch.clone()))
            },
        ),
        node.expect(
            ["message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms"],
            &[],
            &limits,
            ahead_by([-MINUTE, HOUR / 2, DAY]),
        ),
        node.expect(
            ["message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms"],
            &[],
            &limits,
            ahead_by([MINUTE, -HOUR / 2, -DAY]),
        ),
        node.expect(
            ["message.timestamp.type", "log.message.timestamp.type"],
            &[],
            &[("CreateTime", (0, false)), ("LogAppendTime", (LOG_APPEND_TIME_BIT, true))],
            |topic| {
                let now = clock::unix_ms();
                topic.append(&sized(now - DAY, 1))?;
                let attributes = batches(&topic.read()?).next().context("a batch")?.attributes;
                let (_, timestamp, _) = topic.conn.list_offset(&topic.name, 0, 0)?;
                Ok((attributes, timestamp >= now))
            },
        ),
    ])
}

#[test]
fn semel_stores_a_miscounted_compressed_batch_only_without_validation() -> Result<()> {
    let miscounted = Batch { count: 2, last_offset_delta: 1, ..zstd(sized(clock::unix_ms(), 10)) };
    Node::start(&[])?.expect(
        ["semel.compressed.validation"; 2],
        &[],
        &[("true", false), ("false", true)],
        |topic| Ok(topic.produce(&miscounted)? == E::None),
    )
}

#[test]
fn semel_reads_sizes_with_units() -> Result<()> {
    let names = ["max.message.bytes", "message.max.bytes"];
    let cases =
        [("1KiB", E::MessageTooLarge), ("1_024", E::MessageTooLarge), ("2KiB", E::None), ("1GB", E::None)];
    Node::start(&[])?.expect(names, &[], &cases, |topic| topic.produce(&sized(clock::unix_ms(), 1500)))
}
