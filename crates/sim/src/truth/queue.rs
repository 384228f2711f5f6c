//! The promises of a named queue, checked against the replicated logs, what workers saw, and restored cuts.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_messaging::queue::{Lease, Loader, Position, SourcePartition};
use semel_metadata::queue::QueuePolicy;
use semel_model::{Offset, PartitionIndex, ProducerId, Timestamp, TopicPartition};
use semel_object_storage::cut::CutManifest;
use semel_record::{Batch, Outcome, Record};

use super::{
    Topics, Truth,
    messaging::{Checked, MessagingCounts, require},
    mirrored::{Records, outcome_of, records_of},
};
use crate::cluster::SOURCE;

const ONE_RESULT: &str = "each job has exactly one result";
const NOT_AGAIN: &str = "no job is delivered after its acknowledgement was confirmed";
const CONFIRMED: &str = "a job that is reported as finished has its result";
const COMMITTED: &str = "a job is a committed record of its source";
const KEY_ORDER: &str = "jobs with the same key are delivered in order";
const RESULT_OR_DUE: &str = "22: a restored job has one result or is still due";
const CURSOR: &str = "22: no restored cursor lies beyond its source";

/// A record of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Job(PartitionIndex, Offset);

#[derive(Debug, Default)]
pub(crate) struct QueueModel {
    pub(crate) policy: QueuePolicy,
    pub(crate) sources: Vec<TopicPartition>,
    pub(crate) counts: MessagingCounts,
    /// Without those of aborted transactions.
    jobs: BTreeMap<Job, JobHistory>,
    /// The jobs and results that have no marker yet.
    open: BTreeMap<(TopicPartition, ProducerId), Vec<Job>>,
    /// How many jobs the last restored cut had, if none of them was due.
    finished_in_cut: Cell<Option<usize>>,
}

#[derive(Debug)]
struct JobHistory {
    record: Record,
    is_committed: bool,
    was_delivered: bool,
    was_acknowledged: bool,
    undecided_results: u32,
    results: u32,
    /// When a worker was first told that it is finished.
    confirmed_at: Option<Duration>,
}

impl Job {
    pub(crate) const fn of(lease: &Lease) -> Self {
        Self(lease.partition.partition, lease.offset)
    }

    /// The value of its result; `None` if workers acknowledge it without one.
    pub(crate) fn result(self) -> Option<Vec<u8>> {
        (self.1.0 % 3 != 0).then(|| [&self.0.0.to_be_bytes()[..], &self.1.0.to_be_bytes()].concat())
    }

    fn of_result(record: &Record) -> Self {
        let parts = record.value.as_ref().and_then(|value| Some((value.first_chunk()?, value.last_chunk()?)));
        let (partition, offset) = parts.expect("a result names its job");
        Self(PartitionIndex(i32::from_be_bytes(*partition)), Offset(i64::from_be_bytes(*offset)))
    }
}

impl Truth {
    pub(crate) fn queue(&mut self) -> &mut QueueModel {
        self.queue.as_mut().expect("the run has a queue")
    }

    pub(crate) fn check_queue(&mut self, check: impl FnOnce(&mut QueueModel) -> Checked) {
        if let Err((invariant, seen)) = check(self.queue()) {
            self.fail(invariant, None, seen);
        }
    }
}

impl QueueModel {
    pub(crate) fn new(policy: QueuePolicy, sources: Vec<TopicPartition>) -> Self {
        Self { policy, sources, ..Self::default() }
    }

    /// What a loaded queue follows.
    pub(crate) fn source_partitions(&self) -> Vec<SourcePartition> {
        let (start, retention_ms) = (Position::EARLIEST, None);
        let source =
            |&partition| SourcePartition { topic: SOURCE.to_owned(), partition, start, retention_ms };
        self.sources.iter().map(source).collect()
    }

    /// A worker got a job from a call that it began at `called_at`. An earlier call's reply may be late.
    pub(crate) fn delivered(&mut self, lease: &Lease, called_at: Duration) -> Checked {
        let job = Job::of(lease);
        let history = self.jobs.get_mut(&job).filter(|one| one.record.value.as_ref() == Some(&lease.record));
        history.ok_or_else(|| (COMMITTED, format!("{lease:?}")))?.was_delivered = true;
        let history = &self.jobs[&job];
        let is_due = history.confirmed_at.is_none_or(|at| at >= called_at);
        require(is_due, NOT_AGAIN, || format!("{job:?} at {called_at:?}: {history:?}"))?;
        let key = history.record.key.as_ref().filter(|_| self.policy.order_by_key);
        let Some(key) = key else { return Ok(()) };
        let mut earlier = self.jobs.range(Job(job.0, Offset::ZERO)..job);
        let previous = earlier.rfind(|(_, one)| one.is_committed && one.record.key.as_ref() == Some(key));
        let is_next = previous.is_none_or(|(previous, _)| self.may_be_finished(*previous));
        require(is_next, KEY_ORDER, || format!("{job:?} overtook {previous:?}"))
    }

    /// A worker is about to send an acknowledgement.
    pub(crate) fn acknowledges(&mut self, job: Job) {
        self.jobs.entry(job).and_modify(|history| history.was_acknowledged = true);
    }

    /// A worker was told that the job is finished.
    pub(crate) fn confirmed(&mut self, job: Job, now: Duration) -> Checked {
        self.jobs.entry(job).and_modify(|history| history.confirmed_at = history.confirmed_at.or(Some(now)));
        require(self.may_be_finished(job), CONFIRMED, || format!("{job:?}: {:?}", self.jobs.get(&job)))
    }

    /// The jobs that are certainly not finished.
    pub(crate) fn unfinished(&self) -> impl Iterator<Item = Job> {
        self.jobs.keys().copied().filter(|job| !self.may_be_finished(*job))
    }

    /// Whether a restored cut has every job, each with its result and none due.
    pub(crate) fn is_settled(&self) -> bool {
        self.open.is_empty() && self.finished_in_cut.get() == Some(self.jobs.len())
    }

    /// Loads the queue from a restored cut.
    pub(crate) fn check_cut(
        &self,
        cut: &CutManifest,
        restored: &BTreeMap<TopicPartition, Records>,
        topics: &Topics,
    ) -> Checked {
        let mut loader = Loader::new(Offset::ZERO, Offset::ZERO);
        for (offset, Record { key, value, .. }) in &restored[&topics.queue_state()] {
            let (key, value) = (key.as_deref().unwrap_or_default(), value.as_deref().unwrap_or_default());
            loader.apply(*offset, key, value).expect("only owners write the state");
        }
        let mut queue = loader.finish::<()>(self.policy.clone(), Timestamp(0), 0, |_| true);
        queue.follow(self.source_partitions());
        let rows = queue.list(None, None, 0, 1000);
        let rows: BTreeSet<_> = rows.iter().map(|row| Job(row.partition.partition, row.id.2)).collect();
        let mut results = BTreeMap::<Job, u32>::new();
        for (_, records) in restored.iter().filter(|(id, _)| id.topic == topics.sink) {
            records.values().for_each(|record| *results.entry(Job::of_result(record)).or_default() += 1);
        }
        let (mut jobs, mut is_any_due) = (0, false);
        while let Some(fetch) = queue.begin_fetch(Timestamp(0)) {
            let (id, cursor) = (fetch.partition, fetch.position.offset);
            let end = cut.partitions[&id].last_stable_offset;
            require(cursor <= end, CURSOR, || format!("that of {id} is at {cursor}, and it ends at {end}"))?;
            for job in restored[&id].keys().map(|offset| Job(id.partition, *offset)) {
                let (is_due, found) = (job.1 >= cursor || rows.contains(&job), results.remove(&job));
                let is_right = match job.result() {
                    Some(_) => found == (!is_due).then_some(1),
                    None => is_due || self.may_be_finished(job),
                };
                require(is_right, RESULT_OR_DUE, || format!("{job:?}: results {found:?}, due: {is_due}"))?;
                (jobs, is_any_due) = (jobs + 1, is_any_due || is_due);
            }
        }
        self.finished_in_cut.set((!is_any_due).then_some(jobs));
        require(results.is_empty(), RESULT_OR_DUE, || format!("results without jobs: {results:?}"))
    }

    /// Takes a batch that has just been replicated: of the source, of the results, or of the state.
    pub(super) fn replicated(&mut self, id: TopicPartition, batch: &Batch, topics: &Topics) -> Checked {
        let (is_source, writer) = (id.topic == topics.source, (id, batch.header.producer_id));
        if id == topics.queue_state() {
            return Ok(());
        }
        if let Some(outcome) = outcome_of(batch) {
            let jobs = self.open.remove(&writer).unwrap_or_default();
            return jobs.into_iter().try_for_each(|job| self.decided(job, is_source, outcome));
        }
        for (offset, record) in records_of(batch) {
            let job = if is_source { Job(id.partition, offset) } else { Job::of_result(&record) };
            if is_source {
                self.jobs.insert(job, JobHistory::new(record));
            } else {
                self.jobs.entry(job).and_modify(|history| history.undecided_results += 1);
            }
            if batch.header.attributes.is_transactional() {
                self.open.entry(writer).or_default().push(job);
            } else {
                self.decided(job, is_source, Outcome::Commit)?;
            }
        }
        Ok(())
    }

    /// The transaction of a job's record has ended, or that of its result.
    fn decided(&mut self, job: Job, is_source: bool, outcome: Outcome) -> Checked {
        let history = self.jobs.get_mut(&job).ok_or_else(|| (COMMITTED, format!("{job:?} has a result")))?;
        let is_commit = outcome == Outcome::Commit;
        if is_source {
            history.is_committed = is_commit;
            self.counts.inputs += u64::from(is_commit);
            require(is_commit || !history.was_delivered, COMMITTED, || format!("{job:?} is aborted"))?;
            if !is_commit {
                self.jobs.remove(&job);
            }
            return Ok(());
        }
        history.undecided_results -= 1;
        history.results += u32::from(is_commit);
        self.counts.outputs += u64::from(is_commit);
        require(history.results <= 1, ONE_RESULT, || format!("{job:?}: {history:?}"))
    }

    fn may_be_finished(&self, job: Job) -> bool {
        self.jobs.get(&job).is_some_and(|history| {
            history.was_acknowledged
                && (history.results + history.undecided_results > 0 || job.result().is_none())
        })
    }
}

impl JobHistory {
    const fn new(record: Record) -> Self {
        Self {
            record,
            is_committed: false,
            was_delivered: false,
            was_acknowledged: false,
            undecided_results: 0,
            results: 0,
            confirmed_at: None,
        }
    }
}
