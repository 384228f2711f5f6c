//! `semel backup verify`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use indicatif::{HumanBytes, ProgressBar};
use semel_bucket::backup::{CutName, Extent};
use semel_model::Offset;
use semel_record::Batches;
use serde_json::json;

use crate::restore::{
    Terminal, VerifyArgs,
    report::{cut_json, time},
    source::{SavedPartition, Source},
    store, workers,
};

/// Of one cut.
const PROBLEMS_MAX: usize = 100;

pub(crate) fn run(arguments: &VerifyArgs, terminal: &Terminal<'_>) -> Result<()> {
    let source = Source::only(Source::all(&arguments.store)?)?;
    let names = if arguments.all { source.cuts()? } else { vec![source.choose(&arguments.which, terminal)?] };
    let verifier = Verifier { source, findings: Mutex::default() };
    let (mut cuts, mut failed) = (Vec::new(), 0);
    for name in names {
        let stopped = match verifier.check_cut(name) {
            Err(error) if store::is_failure(&error) => {
                return Err(error.context(format!("cannot tell whether cut {} is intact", name.number)));
            }
            checked => checked.err().map(|error| format!("{error:#}")),
        };
        let problems: Vec<_> =
            std::mem::take(&mut verifier.findings().problems).into_iter().chain(stopped).collect();
        if arguments.all
            && !problems.is_empty()
            && name != verifier.source.newest
            && verifier.source.has_expired(name)?
        {
            continue;
        }
        failed += usize::from(!problems.is_empty());
        if !terminal.json {
            let verdict = if problems.is_empty() { "intact" } else { "FAILED" };
            (terminal.print)(&format!("cut {} of {}: {verdict}\n", name.number, time(name.time)));
            for problem in &problems {
                (terminal.print)(&format!("  {problem}\n"));
            }
        }
        let mut cut = cut_json(&verifier.source, name);
        cut["intact"] = problems.is_empty().into();
        cut["problems"] = problems.into();
        cuts.push(cut);
    }
    let findings = verifier.findings();
    let logs = findings.extents.iter().map(|extent| u64::from(extent.len));
    let (bytes, tiered) = (logs.chain(findings.tiered.values().copied()).sum::<u64>(), findings.tiered.len());
    (terminal.print)(&if terminal.json {
        format!(
            "{}\n",
            json!({"intact": failed == 0, "verified_bytes": bytes, "tiered_objects": tiered, "cuts": cuts})
        )
    } else {
        format!("Verified {}, including {tiered} tiered objects.\n", HumanBytes(bytes))
    });
    ensure!(failed == 0, "{failed} of {} cuts failed verification", cuts.len());
    Ok(())
}

struct Verifier {
    source: Source,
    findings: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    /// Those that are intact.
    extents: BTreeSet<Extent>,
    /// The sizes of the intact objects.
    tiered: BTreeMap<String, u64>,
    /// Of the current cut.
    problems: BTreeSet<String>,
}

impl Verifier {
    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check_cut(&self, name: CutName) -> Result<()> {
        let partitions = self.source.load(name)?.partitions()?;
        let bar = workers::progress_bar(name.number, partitions.iter().map(SavedPartition::bytes).sum());
        let threads = partitions.len().min(workers::THREADS);
        workers::for_each(&partitions, |partition| {
            let extents = self.note(partition, self.source.extents(partition))?.unwrap_or_default();
            self.check_extents(partition, extents, check_batches, (threads, &bar))?;
            self.check_extents(partition, partition.key_extents().collect(), |_, _| Ok(()), (threads, &bar))
        })?;
        for partition in &partitions {
            let objects = self.note(partition, self.source.tiered_objects(partition))?.unwrap_or_default();
            workers::for_each(&objects, |(key, entry)| {
                let is_known = self.findings().tiered.contains_key(key);
                if !is_known && self.note(partition, self.source.download_tiered(key, entry))?.is_some() {
                    self.findings().tiered.insert(key.clone(), entry.size.into());
                }
                bar.inc(entry.size.into());
                Ok(())
            })?;
        }
        Ok(())
    }

    fn check_extents(
        &self,
        partition: &SavedPartition,
        extents: Vec<Extent>,
        check: fn(&Extent, Bytes) -> Result<()>,
        (threads, bar): (usize, &ProgressBar),
    ) -> Result<()> {
        let (known, new): (Vec<_>, Vec<_>) =
            extents.into_iter().partition(|extent| self.findings().extents.contains(extent));
        bar.inc(known.iter().map(|extent| u64::from(extent.len)).sum());
        for (extent, read) in new.iter().zip(self.source.download(&new, threads)) {
            let checked = read.and_then(|bytes| {
                check(extent, bytes).with_context(|| format!("{} is damaged", extent.object.key()))
            });
            if self.note(partition, checked)?.is_some() {
                self.findings().extents.insert(*extent);
            }
            bar.inc(extent.len.into());
        }
        Ok(())
    }

    /// Records a failure as a problem. Errors: there are too many to go on, or the store has failed.
    fn note<T>(&self, partition: &SavedPartition, result: Result<T>) -> Result<Option<T>> {
        if result.as_ref().is_err_and(store::is_failure) {
            return result.map(Some);
        }
        let problems = &mut self.findings().problems;
        problems.extend(result.as_ref().err().map(|error| format!("{}: {error:#}", partition.name)));
        ensure!(problems.len() < PROBLEMS_MAX, "stopped after {PROBLEMS_MAX} problems");
        Ok(result.ok())
    }
}

/// An extent's own checksum does not show what was already damaged on the broker's disk.
fn check_batches(extent: &Extent, bytes: Bytes) -> Result<()> {
    let (mut batches, mut next) = (Batches::new(bytes), Offset::ZERO);
    for batch in batches.by_ref() {
        let batch = batch?;
        batch.verify_crc()?;
        let base = batch.header.base_offset;
        ensure!((next..Offset(extent.end)).contains(&base), "the batch at offset {base} is out of order");
        next = batch.header.next_offset();
    }
    ensure!(batches.remainder().is_empty(), "the batch at offset {next} is truncated");
    Ok(())
}
