//! `semel dlq replay`: letters and the note that they were put back, in one transaction.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_client::{
    Aborted, Cluster, Error, Fatal, Forwarder, ProducerRecord, Reason, Transaction, TransactionError,
    Transactional, TransactionalConfig,
};
use semel_input::escaped;
use semel_model::PartitionIndex;
use serde_json::json;
use tokio::time::Instant;

use super::{
    ReplayArgs,
    letters::{Found, Letters, Span},
    list::{Summary, positions},
    progress::{GROUP, Progress},
};
use crate::{
    Global, Output,
    failure::Failure,
    output::{Io, many},
};

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Keys, values and headers in one transaction.
const BYTES_MAX: usize = 16 << 20;

/// What was done, or would be.
#[derive(Default)]
struct Tally {
    /// By the topic that they went to.
    topics: BTreeMap<String, i64>,
    /// Groups that could not handle them.
    groups: BTreeSet<String>,
    /// May have arrived, and were not asked for.
    uncertain: i64,
    summary: Summary,
}

impl Tally {
    fn count(&self) -> i64 {
        self.topics.values().sum()
    }
}

/// Why a pass ended early.
enum Stopped {
    /// Nothing of the last transaction counts, or nobody knows: the group does.
    Again(TransactionError),
    Failed(Failure),
}

impl From<Failure> for Stopped {
    fn from(error: Failure) -> Self {
        Self::Failed(error)
    }
}

impl From<Error> for Stopped {
    fn from(error: Error) -> Self {
        Self::Failed(error.into())
    }
}

fn stopped(error: TransactionError) -> Stopped {
    match error {
        TransactionError::Aborted(Aborted(Error::Undelivered(record)))
        | TransactionError::Fatal(Fatal(Error::Undelivered(record)))
            if record.reason == Reason::Refused =>
        {
            Stopped::Failed(Error::Undelivered(record).into())
        }
        TransactionError::Aborted(_) | TransactionError::Undecided(_) | TransactionError::Committed(_) => {
            Stopped::Again(error)
        }
        TransactionError::Fenced(_) => Stopped::Failed(Failure::other(
            "another replay of this topic has begun, and goes on instead of this one",
        )),
        TransactionError::Fatal(_) | TransactionError::Unavailable(_) => {
            Stopped::Failed(Failure::chain(&error))
        }
    }
}

pub(super) async fn run(
    cluster: &Cluster,
    args: &ReplayArgs,
    global: &Global,
    io: &mut Io,
) -> Result<(), Failure> {
    let spans = Span::all(cluster, &args.topic).await?;
    let mut tally = Tally::default();
    let mut heard = Instant::now();
    let forwarder = &Forwarder::new(cluster);
    loop {
        let before = tally.count();
        let pass = async {
            let mut producer = if args.dry_run {
                None
            } else {
                // One for each dead-letter topic: what an earlier run left open is decided first, and one that still runs is fenced.
                let id = format!("{GROUP}-{}", args.topic);
                Some(cluster.transactional(&id, TransactionalConfig::default()).await.map_err(stopped)?)
            };
            tally.uncertain = 0;
            let mut progress = positions(cluster, &args.topic, &spans).await?;
            for span in &spans {
                let Some(progress) = progress.remove(&span.partition) else { continue };
                let pass = Pass { cluster, forwarder, args, partition: span.partition, progress };
                pass.run(*span, producer.as_mut(), &mut tally).await?;
            }
            Ok::<_, Stopped>(())
        };
        let cause = match pass.await {
            Ok(()) => break,
            Err(Stopped::Failed(cause)) => cause,
            Err(Stopped::Again(error)) => {
                if tally.count() > before {
                    heard = Instant::now();
                }
                if heard.elapsed() < global.timeout() {
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
                Failure::chain(&error)
            }
        };
        let done = format!(
            "not all dead letters were put back ({} were; run it again for the others)",
            tally.count()
        );
        return Err(Failure::Partly { done, cause: Box::new(cause) });
    }
    tell(&tally, args, global, io)
}

fn tell(tally: &Tally, args: &ReplayArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    if global.output == Output::Json {
        return io.json(&json!({
            "dry_run": args.dry_run, "put_back": tally.count(), "topics": tally.topics, "uncertain": tally.uncertain,
        }));
    }
    if args.dry_run && tally.count() > 0 {
        tally.summary.print(false, io)?;
    }
    let each =
        tally.topics.iter().map(|(topic, count)| format!("{} to {}", many(*count, "record"), escaped(topic)));
    let each: Vec<String> = each.collect();
    match (each.is_empty(), args.dry_run) {
        (true, _) => io.tell(&format!("nothing waits in {} that fits\n", args.topic)),
        (false, true) => {
            io.tell(&format!("would go back: {}; nothing was changed (--dry-run)\n", each.join(", ")))
        }
        (false, false) => io.tell(&format!("put back: {}\n", each.join(", "))),
    }
    if !tally.groups.is_empty() && args.dry_run {
        let groups: Vec<&str> = tally.groups.iter().map(String::as_str).collect();
        io.tell(&format!(
            "every group that reads these topics gets the records again, not only {}; --to TOPIC puts them elsewhere\n",
            escaped(&groups.join(", "))
        ));
    }
    if tally.uncertain > 0 {
        io.tell(&format!(
            "left out: {} that may have arrived (--uncertain puts them back too)\n",
            many(tally.uncertain, "record")
        ));
    }
    Ok(())
}

/// One partition, from its first letter that is not done to where it ended when the command began.
struct Pass<'a> {
    cluster: &'a Cluster,
    forwarder: &'a Forwarder,
    args: &'a ReplayArgs,
    partition: PartitionIndex,
    progress: Progress,
}

impl Pass<'_> {
    async fn run(
        mut self,
        span: Span,
        mut producer: Option<&mut Transactional>,
        tally: &mut Tally,
    ) -> Result<(), Stopped> {
        let from = self.progress.position().max(span.from);
        if from >= span.until {
            return Ok(());
        }
        let mut letters = Letters::read(self.cluster, &self.args.topic, Span { from, ..span });
        let (mut chosen, mut bytes, mut previous) = (Vec::new(), 0, from.get() - 1);
        while let Some(found) = letters.next().await? {
            let offset = found.place.offset;
            if !self.progress.has(offset) && self.args.which.has(found.place, &found.letter) {
                if found.letter.is_uncertain && !self.args.uncertain {
                    tally.uncertain += 1;
                } else {
                    self.progress.add(offset);
                    bytes += size(&found);
                    chosen.push(found);
                }
            }
            self.progress.join(previous, offset);
            previous = offset;
            if chosen.len() >= self.args.at_once as usize || bytes >= BYTES_MAX {
                self.put_back(std::mem::take(&mut chosen), &mut producer, tally).await?;
                bytes = 0;
            }
        }
        if !chosen.is_empty() {
            self.put_back(chosen, &mut producer, tally).await?;
        }
        Ok(())
    }

    async fn put_back(
        &self,
        letters: Vec<Found>,
        producer: &mut Option<&mut Transactional>,
        tally: &mut Tally,
    ) -> Result<(), Stopped> {
        if let Some(producer) = producer {
            let position =
                self.progress.commit(&self.args.topic, self.partition).map_err(|cause| Failure::Other {
                    what: cause.to_string(),
                    next: Some(
                        "put those between them back too, or delete them: semel topic delete-records"
                            .to_owned(),
                    ),
                })?;
            let mut transaction = producer.begin().await.map_err(stopped)?;
            for found in &letters {
                self.send(&transaction, found).await?;
            }
            transaction.send_offsets(GROUP, [position]);
            transaction.commit().await.map_err(stopped)?;
        }
        for found in letters {
            tally.summary.add(&found, false);
            *tally.topics.entry(self.target(&found).to_owned()).or_default() += 1;
            tally.groups.extend(found.letter.group);
        }
        Ok(())
    }

    fn target<'a>(&'a self, found: &'a Found) -> &'a str {
        self.args.to.as_deref().unwrap_or(&found.letter.topic)
    }

    async fn send(&self, transaction: &Transaction<'_>, found: &Found) -> Result<(), Stopped> {
        let topic = self.target(found);
        let count = self.cluster.topic(topic).await?.partitions.len();
        // Where it was, as its key may not decide that; but not in a topic that has no such partition.
        let partition = found.letter.partition.filter(|partition| {
            self.args.to.is_none()
                && usize::try_from(partition.get()).is_ok_and(|partition| partition < count)
        });
        let record = ProducerRecord { partition, ..found.letter.record.to(topic) };
        // A consumer's letter was in a log, where its key still stands. A producer's needs its key to be stored once.
        let was_stored = found.letter.offset.is_some();
        let record = if was_stored { self.forwarder.prepare(record).await? } else { record };
        transaction.send(record).await.map_err(stopped)
    }
}

fn size(found: &Found) -> usize {
    let record = &found.letter.record;
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record.headers.iter().map(|header| header.key.len() + length(&header.value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}
