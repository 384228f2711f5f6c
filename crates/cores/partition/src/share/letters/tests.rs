use expect_test::expect;
use semel_model::{CoordinatorEpoch, LeaderEpoch, PartitionIndex, ProducerEpoch, ProducerId, TopicId};
use semel_record::{
    Batch, Codec, Compression, DecodeLimits, EndTransactionMarker, Outcome, control::end_txn_marker,
};

use super::*;

const SOURCE: Source<'_> = Source {
    group: "g",
    topic: "t",
    partition: TopicPartition { topic: TopicId::ZERO, partition: PartitionIndex(3) },
};
const COPIES: LetterFormat =
    LetterFormat { copies: true, copy_bytes_max: 1 << 20, has_keys: false, batch_bytes_max: 1 << 20 };
const NOW: Timestamp = Timestamp(77);

/// Each record's value is its offset.
fn batch(offsets: std::ops::Range<i64>, codec: Codec, headers: &[&'static str]) -> Bytes {
    let mut builder =
        BatchBuilder::new().compression(Compression::of(codec)).stamp(Offset(offsets.start), LeaderEpoch(0));
    let headers: Vec<_> =
        headers.iter().map(|name| RecordHeader { key: (*name).into(), value: Some("own".into()) }).collect();
    offsets.for_each(|at| builder.push(Timestamp(1), Some(b"k"), Some(at.to_string().as_bytes()), &headers));
    builder.build().unwrap().bytes
}

const fn rejected(first: i64, last: i64) -> Due {
    Due { first: Offset(first), last: Offset(last), deliveries: 1, cause: Cause::Rejected }
}

fn write(format: LetterFormat, due: &[Due], batches: &[Bytes], end: i64) -> (LetterBatch, Vec<Record>) {
    let log = LogRange { batches: batches.concat().into(), end: Offset(end) };
    let letters = LetterBatch::of(SOURCE, format, due, log, NOW).unwrap();
    let records = letters
        .batch
        .iter()
        .flat_map(|bytes| Batch::parse(bytes.clone()).unwrap().records(&DecodeLimits::default()).unwrap());
    let records = records.map(Result::unwrap).collect();
    (letters, records)
}

fn text(bytes: Option<&Bytes>) -> String {
    bytes.map_or_else(|| "null".to_owned(), |bytes| String::from_utf8_lossy(bytes).into_owned())
}

fn header(record: &Record, name: &str) -> String {
    text(
        record
            .headers
            .iter()
            .find(|header| header.key == name.as_bytes())
            .and_then(|header| header.value.as_ref()),
    )
}

#[test]
fn a_letter_has_kafkas_headers_and_none_of_its_records_that_would_act() {
    let log = [batch(0..2, Codec::None, &["trace", IDEMPOTENCY_KEY, share_letter::GROUP])];
    let due = [Due { deliveries: 5, cause: Cause::DeliveryLimit, ..rejected(1, 1) }];
    let shown = [COPIES, LetterFormat { copies: false, ..COPIES }].map(|format| {
        let letter = write(format, &due, &log, 2).1.remove(0);
        let headers = letter
            .headers
            .iter()
            .map(|one| format!("  {}={}\n", text(Some(&one.key)), text(one.value.as_ref())));
        let (key, value) = (text(letter.key.as_ref()), text(letter.value.as_ref()));
        format!("{key}: {value} at {}\n{}", letter.timestamp.0, headers.collect::<String>())
    });
    expect![[r#"
        k: 1 at 77
          trace=own
          semel.original.idempotency-key=own
          __dlq.errors.topic=t
          __dlq.errors.partition=3
          __dlq.errors.offset=1
          __dlq.errors.group=g
          __dlq.errors.delivery.count=5
          __dlq.errors.message=Offset delivery count exceeded the threshold.
        null: null at 77
          __dlq.errors.topic=t
          __dlq.errors.partition=3
          __dlq.errors.offset=1
          __dlq.errors.group=g
          __dlq.errors.delivery.count=5
          __dlq.errors.message=Offset delivery count exceeded the threshold.
    "#]]
    .assert_eq(&shown.concat());
}

#[test]
fn records_that_are_gone_or_damaged_get_letters_without_copies_and_markers_none() {
    let mut damaged = batch(7..8, Codec::None, &[]).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let marker = EndTransactionMarker { outcome: Outcome::Commit, coordinator_epoch: CoordinatorEpoch(0) };
    let marker =
        end_txn_marker(marker, ProducerId(1), ProducerEpoch(0), NOW).stamped(Offset(6), LeaderEpoch(0)).bytes;
    let log = [batch(0..4, Codec::Zstd, &[]), marker.clone(), damaged.into(), batch(8..10, Codec::Gzip, &[])];
    let (letters, records) = write(COPIES, &[rejected(1, 1), rejected(3, 7), rejected(9, 20)], &log, 10);
    let found = records
        .iter()
        .map(|one| format!("{}:{}", header(one, share_letter::OFFSET), text(one.value.as_ref())));
    assert_eq!(found.collect::<Vec<_>>().join(" "), "1:1 3:3 4:null 5:null 7:null 9:9");
    assert_eq!((letters.count, letters.copied, letters.end), (6, 3, Offset(10)));
    let (letters, _) = write(COPIES, &[rejected(6, 6)], &[marker], 7);
    assert_eq!((letters.batch, letters.end), (None, Offset(7)));
}

#[test]
fn a_record_that_is_too_large_is_not_copied() {
    let log = [batch(0..2, Codec::Zstd, &["trace"; 100]), batch(2..3, Codec::Zstd, &[])];
    let (letters, records) =
        write(LetterFormat { copy_bytes_max: 100, ..COPIES }, &[rejected(1, 2)], &log, 3);
    assert_eq!(records.iter().map(|one| text(one.value.as_ref())).collect::<Vec<_>>(), ["null", "2"]);
    assert_eq!((letters.count, letters.copied), (2, 1));
}

#[test]
fn a_batch_keeps_its_size_and_has_one_letter_at_least() {
    let log = [batch(0..100, Codec::Lz4, &[])];
    for batch_bytes_max in [0, 1000, 5000] {
        let (letters, records) =
            write(LetterFormat { batch_bytes_max, ..COPIES }, &[rejected(0, 99)], &log, 100);
        assert_eq!(letters.end, Offset(records.len() as i64));
        assert_eq!(records.len() == 1, batch_bytes_max == 0);
        assert!(batch_bytes_max == 0 || letters.batch.unwrap().len() <= batch_bytes_max);
    }
}

#[test]
fn a_letter_keeps_its_idempotency_key_unless_its_content_changes() {
    let log = [batch(0..2, Codec::None, &[IDEMPOTENCY_KEY])];
    let key = |copies, due| {
        header(
            &write(LetterFormat { copies, has_keys: true, ..COPIES }, &[due], &log, 2).1[0],
            IDEMPOTENCY_KEY,
        )
    };
    let first = key(true, rejected(0, 0));
    assert_eq!(first, key(true, Due { cause: Cause::DeliveryLimit, ..rejected(0, 1) }));
    assert_ne!(first, key(false, rejected(0, 0)));
    assert_ne!(key(false, rejected(0, 0)), key(false, rejected(1, 1)));
}
