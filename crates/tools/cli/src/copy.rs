//! `semel copy`: a topic's records into another one, each exactly once.

use std::borrow::Cow;

use clap::Args;
use semel_client::{
    Cluster, Codec, ConsumerError, DeadLetters, IDEMPOTENCY_KEY, Isolation, Offset, PartitionIndex,
    ProcessConfig, ProcessError, ProducerRecord, TransactionError,
};
use serde_json::json;

use crate::{
    failure::Failure,
    global::Global,
    interrupt::{Cleanup, stop_signal},
    output::{Io, many},
};

/// The arguments of `copy`.
#[derive(Args, Debug)]
pub struct CopyArgs {
    /// The source topic; it is read with read_committed
    pub(crate) from: String,
    /// The target topic; with as many partitions as the source, each record keeps its partition
    to: String,
    /// The consumer group; copies in one group share the partitions [default: semel-copy:FROM:TO]
    #[arg(short, long, value_name = "GROUP")]
    group: Option<String>,
    /// The transactional id: unique among running copies, and the same after a restart
    #[arg(long, value_name = "ID")]
    id: String,
    /// The dead-letter topic for records that the target rejects, such as oversized ones; without it they stop the copy
    #[arg(long, value_name = "TOPIC")]
    dead_letters: Option<String>,
    /// Let the target check the records' idempotency keys and drop duplicates; by default every record is copied
    #[arg(long)]
    check_idempotency_keys: bool,
    /// Compression, for records that fit the target only when compressed: none, gzip, snappy, lz4, zstd
    #[arg(short = 'z', long, default_value = "none", value_parser = crate::produce::codec)]
    codec: Codec,
    /// Do not print a summary
    #[arg(short, long)]
    quiet: bool,
}

/// Copies until a signal stops it, and then leaves its group.
pub(crate) async fn run(args: CopyArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = global.connect().await?;
    let sizes =
        (cluster.topic(&args.from).await?.partitions.len(), cluster.topic(&args.to).await?.partitions.len());
    let is_alike = sizes.0 == sizes.1;
    // Whatever a topic refuses once, it refuses again.
    let dead_letters =
        args.dead_letters.as_deref().map(|topic| DeadLetters { attempts: 1, ..DeadLetters::to(topic) });
    let group = match &args.group {
        Some(group) => group.clone(),
        None => default_group(&cluster, &args, sizes.1, io).await?,
    };
    let mut config = ProcessConfig { dead_letters, ..ProcessConfig::new(&group, [&args.from], &args.id) };
    if args.codec != Codec::None {
        // The limit counts before compression, and the target decides what it takes.
        let producer = &mut config.transaction.producer;
        (producer.codec, producer.request_bytes_max) = (args.codec, producer.buffer_bytes);
    }
    let mut process = cluster.process(config).await.map_err(|error| Failure::chain(&error))?;
    let stop = stop_signal(Cleanup::Remote)?;
    let mut copied = 0;
    let copying = async {
        loop {
            let step = process.step(async |records, output| {
                for record in records {
                    let copy = ProducerRecord {
                        topic: &args.to,
                        partition: is_alike.then_some(record.partition.partition),
                        key: record.key.as_deref().map(Cow::Borrowed),
                        value: record.value.as_deref().map(Cow::Borrowed),
                        headers: Cow::Borrowed(&record.headers),
                        timestamp: Some(record.timestamp),
                    };
                    match record.header(IDEMPOTENCY_KEY).filter(|_| args.check_idempotency_keys) {
                        Some(key) => output.send_once(key, copy).await?,
                        None => output.send(copy).await?,
                    }
                }
                Ok::<_, TransactionError>(())
            });
            copied += step.await?;
        }
    };
    let failure = tokio::select! {
        ended = copying => {
            let Err(error): Result<std::convert::Infallible, ProcessError<TransactionError>> = ended;
            Some(error)
        }
        () = stop => None,
    };
    if let Some(error) = failure {
        // The offsets of a group can be reset only once its members have left.
        if matches!(
            &error,
            ProcessError::Consumer(ConsumerError::Gone { .. } | ConsumerError::Corrupt { .. })
        ) {
            let _ = process.close().await;
        }
        return Err(Failure::chain(&error));
    }
    let dead_letters = process.dead_letter_count();
    let copied = copied - dead_letters;
    process.close().await?;
    if io.is_json {
        return io.json(&json!({
            "from": args.from, "to": args.to, "group_id": group, "records": copied, "dead_letters": dead_letters,
        }));
    }
    if !args.quiet {
        let mut summary = format!("{} copied to {}", many(copied as i64, "record"), args.to);
        if let Some(topic) = args.dead_letters.as_ref().filter(|_| dead_letters > 0) {
            summary +=
                &format!(", and {} written to {topic}", many(dead_letters as i64, "dead-letter record"));
        }
        io.tell_line(&summary);
    }
    Ok(())
}

/// A group for this pair of topics. Earlier releases had one for all pairs: a copy that they began goes on in it.
async fn default_group(
    cluster: &Cluster,
    args: &CopyArgs,
    partitions: usize,
    io: &mut Io,
) -> Result<String, Failure> {
    const SHARED: &str = "semel-copy";
    // No topic's name has a colon.
    let own = format!("{SHARED}:{}:{}", args.from, args.to);
    let shared = match cluster.group(SHARED).positions(Vec::new()).await {
        // To begin in a new group would copy again what was copied in that one.
        Err(error) if error.is_permission_denied() => {
            return Err(Failure::advised(
                format!(
                    "cannot check whether this copy was started in group {SHARED}: permission to describe that group was denied"
                ),
                format!("specify the group, for example --group {own}"),
            ));
        }
        shared => shared?,
    };
    if !shared.iter().any(|position| position.topic == args.from) {
        return Ok(own);
    }
    let mut has_records = false;
    for partition in (0..).take(partitions).map(PartitionIndex) {
        has_records |=
            cluster.offsets(&args.to, partition, Isolation::ReadUncommitted).await?.end > Offset::ZERO;
    }
    // After the records: a copy makes its group before it writes any.
    if !has_records || cluster.list_groups().await?.iter().any(|group| group.group_id == own) {
        return Ok(own);
    }
    io.tell(&format!(
        "continuing in group {SHARED}; if that group copied {} to another topic, use --group {own}\n",
        args.from
    ));
    Ok(SHARED.to_owned())
}
