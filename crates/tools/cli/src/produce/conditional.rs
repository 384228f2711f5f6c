//! `semel produce --expect-offset`: the whole input as one batch that lands where it says, or not at all.

use semel_client::{AppendError, Cluster, Header, IDEMPOTENCY_KEY, NewRecord, Offset, PartitionIndex};

use super::{Input, Line, Tally, payload_bytes};
use crate::{
    failure::Failure,
    global::Global,
    output::{Io, size},
};

/// Reads all of the input, of at most `bytes_max`, and appends it at `expected`.
pub(super) async fn append(
    cluster: &Cluster,
    input: &mut Input<'_>,
    expected: Offset,
    bytes_max: usize,
    global: &Global,
    io: &mut Io,
) -> Result<Tally, Failure> {
    let topic = &input.args.topic;
    let partition = match input.args.partition {
        Some(partition) => PartitionIndex(partition),
        None if cluster.topic(topic).await?.partitions.len() == 1 => PartitionIndex(0),
        None => {
            let what = format!("--expect-offset applies to one partition, but {topic} has several");
            return Err(Failure::advised(what, "choose one with --partition N"));
        }
    };
    let (records, gives_keys) = read_all(input, partition, bytes_max, io).await?;
    if records.is_empty() {
        return Err(Failure::other("there is no input, and --expect-offset needs at least one record"));
    }
    let appender = cluster.appender(topic, partition);
    let stored = match if gives_keys { appender.giving_keys() } else { appender }
        .append_at(expected, &records)
        .await
    {
        Ok(stored) => stored,
        Err(AppendError::Other(error)) => return Err(error.into()),
        Err(error) => {
            let (what, server) =
                (format!("nothing was stored in {topic}-{partition}: {error}"), global.server_flag());
            let next = format!("see its records: semel consume {topic} -p {partition} --exit-at-end{server}");
            return Err(Failure::advised(what, next));
        }
    };
    let (mut tally, mut duplicates) = (Tally::default(), stored.duplicates.iter().peekable());
    for (index, record) in (0..).zip(&records) {
        let duplicate = duplicates.next_if(|duplicate| duplicate.index == index);
        let offset =
            duplicate.map_or(expected.plus(index.into()), |duplicate| Offset(duplicate.first_offset));
        let offset = Some(offset).filter(|offset| *offset >= Offset::ZERO);
        tally.add(partition, offset, duplicate.is_some(), payload_bytes(record));
    }
    tally.end_offset = Some(stored.offsets.end);
    Ok(tally)
}

/// The records, and whether idempotency keys were given for them.
async fn read_all(
    input: &mut Input<'_>,
    partition: PartitionIndex,
    bytes_max: usize,
    io: &mut Io,
) -> Result<(Vec<NewRecord>, bool), Failure> {
    let mut gives_keys = super::keys::is_among(&input.args.header);
    let (mut records, mut bytes) = (Vec::new(), 0);
    while let Some(Line { number, partition: named, mut record, idempotency_key }) = input.next(io).await? {
        if let Some(other) = named.filter(|named| *named != partition) {
            return Err(Failure::other(format!(
                "line {number} is for partition {other}, but the batch is for partition {partition}"
            )));
        }
        if let Some(key) = idempotency_key {
            gives_keys = true;
            record.headers.retain(|header| header.key != IDEMPOTENCY_KEY.as_bytes());
            record.headers.push(Header { key: IDEMPOTENCY_KEY.into(), value: Some(key) });
        }
        bytes += stored_bytes(&record);
        if bytes > bytes_max {
            let bound = size(i64::try_from(bytes_max).unwrap_or(i64::MAX));
            return Err(Failure::other(format!(
                "with --expect-offset the input is one batch, of at most {bound}"
            )));
        }
        records.push(record);
    }
    Ok((records, gives_keys))
}

/// The least that a record takes in a batch: also an empty one has its lengths, time and offset.
fn stored_bytes(record: &NewRecord) -> usize {
    let header = |header: &Header| header.key.len() + header.value.as_ref().map_or(0, |value| value.len());
    7 + payload_bytes(record) + record.headers.iter().map(header).sum::<usize>()
}
