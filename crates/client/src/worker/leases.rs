//! The jobs that a worker holds, from their receipt until their result is stored, and what is due for each.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_proto::{jobs_v1 as pb, v1};
use tokio::time::Instant;

use super::job::{JobError, JobOutput, Unfinished};

/// The limits of one Settle request.
const RECEIPTS_MAX: usize = 10_000;
/// The results that may wait for an outage to end before the worker takes no more jobs.
const REPEATED_MAX: usize = 1000;
const OUTPUTS_MAX: usize = 10_000;
const REQUEST_BYTES_MAX: usize = 100_000_000;
/// Results share a request up to this size.
const BATCH_BYTES: usize = 4 << 20;
/// What a queue keeps of an error.
const ERROR_BYTES_MAX: usize = 4096;
const DELAY_MAX: Duration = Duration::from_secs(366 * 86_400);
/// Leases that are due this close together share a request.
const EXTEND_EARLY: Duration = Duration::from_millis(100);

/// A lease's number in this worker.
pub(super) type LeaseId = u64;

#[derive(Default)]
pub(super) struct Leases {
    held: BTreeMap<LeaseId, Lease>,
    next_id: LeaseId,
    /// Those that have no result yet.
    running: usize,
    /// Those whose result could not be stored at the first try.
    repeated: usize,
    /// When each lease is extended. It lacks those that are lost, or in a request.
    extensions: BTreeSet<(Instant, LeaseId)>,
    /// When each result is sent. It lacks those that are in a request.
    results: BTreeSet<(Instant, LeaseId)>,
}

struct Lease {
    job_id: String,
    receipt: String,
    duration: Duration,
    extend_at: Instant,
    result: Option<Settlement>,
    /// The tries to store the result.
    tries: u32,
    /// Whether the result needs a request of its own, because one that had it was refused.
    is_suspect: bool,
}

enum Settlement {
    Ack { outputs: Vec<v1::PublishRecord>, bytes: usize },
    Nack { error: String, delay: Option<Duration>, dead: bool },
    Release(Duration),
}

/// A Settle request without its queue, and its leases in the order of the response.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) request: pb::SettleRequest,
    pub(super) ids: Vec<LeaseId>,
}

impl Leases {
    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    /// Those that keep further jobs away. A partition that is offline must not stop the jobs whose outputs go elsewhere.
    pub(super) fn blocking(&self) -> usize {
        self.held.len() - self.repeated.min(REPEATED_MAX)
    }

    pub(super) fn running(&self) -> usize {
        self.running
    }

    pub(super) fn job_id(&self, id: LeaseId) -> Option<&str> {
        Some(&self.held.get(&id)?.job_id)
    }

    pub(super) fn add(&mut self, job: &pb::Job, now: Instant) -> LeaseId {
        let (id, duration) = (self.next_id, Duration::from_millis(job.lease_ms.max(1000).unsigned_abs()));
        let (job_id, receipt, extend_at) = (job.id.clone(), job.receipt.clone(), now + duration / 3);
        self.held.insert(
            id,
            Lease { job_id, receipt, duration, extend_at, result: None, tries: 0, is_suspect: false },
        );
        self.extensions.insert((extend_at, id));
        self.next_id += 1;
        self.running += 1;
        id
    }

    /// Records the first result of a job.
    pub(super) fn finish(&mut self, id: LeaseId, result: Result<Vec<JobOutput>, JobError>, now: Instant) {
        let Some(lease) = self.held.get_mut(&id).filter(|lease| lease.result.is_none()) else { return };
        let result = Settlement::new(result);
        if let Settlement::Nack { error, .. } = &result {
            tracing::warn!(job = lease.job_id, error, "job failed");
        }
        lease.result = Some(result);
        self.results.insert((now, id));
        self.running -= 1;
    }

    /// Gives back the jobs that have no result.
    pub(super) fn release_running(&mut self, now: Instant) {
        for id in self.held.keys().copied().collect::<Vec<_>>() {
            self.finish(id, Err(JobError::postpone(Duration::ZERO)), now);
        }
    }

    pub(super) fn remove(&mut self, id: LeaseId) {
        if let Some(lease) = self.held.remove(&id) {
            self.extensions.remove(&(lease.extend_at, id));
            self.repeated -= usize::from(lease.tries > 0);
        }
    }

    /// When the result with this rank is due, counted from 0.
    pub(super) fn result_due(&self, rank: usize) -> Option<Instant> {
        self.results.iter().nth(rank).map(|(at, _)| *at)
    }

    /// The results that are due, as far as they fit into one request.
    pub(super) fn take_results(&mut self, now: Instant) -> Batch {
        let (mut batch, mut nacked, mut released) = (Batch::default(), Vec::new(), Vec::new());
        let (mut receipts, mut all_outputs, mut all_bytes) = (0, 0, 0);
        while let Some(&(_, id)) = self.results.first().filter(|(at, _)| *at <= now) {
            let lease = &self.held[&id];
            let result = lease.result.as_ref().expect("only finished jobs are due");
            let (outputs, bytes) = result.size();
            (receipts, all_outputs, all_bytes) = (receipts + 1, all_outputs + outputs, all_bytes + bytes);
            let fits = receipts <= RECEIPTS_MAX && all_outputs <= OUTPUTS_MAX && all_bytes <= BATCH_BYTES;
            if receipts > 1 && (!fits || lease.is_suspect) {
                break;
            }
            self.results.pop_first();
            let receipt = lease.receipt.clone();
            match result {
                Settlement::Ack { outputs, .. } => {
                    batch.request.acks.push(pb::Ack { receipt, outputs: outputs.clone() });
                    batch.ids.push(id);
                }
                Settlement::Nack { error, delay, dead } => {
                    let (error, delay_ms) = (error.clone(), delay.map(millis));
                    batch.request.nacks.push(pb::Nack { receipt, error, delay_ms, dead: *dead });
                    nacked.push(id);
                }
                Settlement::Release(delay) => {
                    batch.request.releases.push(pb::Release { receipt, delay_ms: millis(*delay) });
                    released.push(id);
                }
            }
            if lease.is_suspect {
                break;
            }
        }
        batch.ids.extend(nacked.into_iter().chain(released));
        batch
    }

    /// Has a result sent again, after a backoff that depends on its tries.
    pub(super) fn repeat_result(&mut self, id: LeaseId, at: impl FnOnce(u32) -> Instant) {
        if let Some(lease) = self.held.get_mut(&id) {
            self.repeated += usize::from(lease.tries == 0);
            lease.tries = lease.tries.saturating_add(1);
            self.results.insert((at(lease.tries), id));
        }
    }

    /// Handles a request that was refused as a whole, so that only the job whose outputs are at fault fails. False if it had no outputs.
    pub(super) fn blame_outputs(&mut self, ids: &[LeaseId], error: &v1::Error, now: Instant) -> bool {
        let mut has_outputs = false;
        for id in ids {
            let Some(lease) = self.held.get_mut(id) else { continue };
            lease.is_suspect = lease.result.as_ref().is_some_and(|result| result.size().0 > 0);
            has_outputs |= lease.is_suspect;
            if lease.is_suspect && ids.len() == 1 {
                tracing::warn!(job = lease.job_id, %error, "outputs refused");
                lease.result =
                    Some(Settlement::nack(format!("the outputs were refused: {error}"), None, false));
            }
            self.results.insert((now, *id));
        }
        has_outputs
    }

    pub(super) fn extension_due(&self) -> Option<Instant> {
        self.extensions.first().map(|(at, _)| *at)
    }

    /// The extensions that are due, and the shortest of their leases.
    pub(super) fn take_extensions(&mut self, now: Instant) -> (Batch, Duration) {
        let (mut batch, mut shortest) = (Batch::default(), Duration::MAX);
        while batch.ids.len() < RECEIPTS_MAX
            && let Some(&(_, id)) = self.extensions.first().filter(|(at, _)| *at <= now + EXTEND_EARLY)
        {
            self.extensions.pop_first();
            let Lease { receipt, duration, .. } = &self.held[&id];
            // With 0, the lease could become shorter than the interval of its extensions when the policy changes.
            batch
                .request
                .extensions
                .push(pb::Extension { receipt: receipt.clone(), lease_ms: millis(*duration) });
            batch.ids.push(id);
            shortest = shortest.min(*duration);
        }
        (batch, shortest)
    }

    /// Plans a lease's next extension, at a time that depends on its duration.
    pub(super) fn extend_again(&mut self, id: LeaseId, at: impl FnOnce(Duration) -> Instant) {
        if let Some(lease) = self.held.get_mut(&id) {
            lease.extend_at = at(lease.duration);
            self.extensions.insert((lease.extend_at, id));
        }
    }
}

impl Settlement {
    fn new(result: Result<Vec<JobOutput>, JobError>) -> Self {
        match result.and_then(Self::ack).map_err(|error| error.0) {
            Ok(ack) => ack,
            Err(Unfinished::Retry { error, delay }) => Self::nack(error, delay, false),
            Err(Unfinished::Dead { error }) => Self::nack(error, None, true),
            Err(Unfinished::Postponed(delay)) => Self::Release(delay),
        }
    }

    fn ack(outputs: Vec<JobOutput>) -> Result<Self, JobError> {
        let outputs = outputs.into_iter().map(|output| output.0).collect::<Result<Vec<_>, _>>()?;
        let (count, bytes) = (outputs.len(), outputs.iter().map(encoded_bytes_max).sum());
        if count > OUTPUTS_MAX || bytes > REQUEST_BYTES_MAX {
            return Err(JobError::retry(format!(
                "the job has {count} outputs of {bytes} bytes, but the limits are {OUTPUTS_MAX} outputs and {REQUEST_BYTES_MAX} bytes"
            )));
        }
        Ok(Self::Ack { outputs, bytes })
    }

    fn nack(mut error: String, delay: Option<Duration>, dead: bool) -> Self {
        error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
        Self::Nack { error, delay, dead }
    }

    /// Its outputs and its bytes.
    fn size(&self) -> (usize, usize) {
        match self {
            Self::Ack { outputs, bytes } => (outputs.len(), *bytes),
            Self::Nack { error, .. } => (0, error.len()),
            Self::Release(_) => (0, 0),
        }
    }
}

fn encoded_bytes_max(output: &v1::PublishRecord) -> usize {
    let len = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers: usize = output.headers.iter().map(|header| 16 + header.key.len() + len(&header.value)).sum();
    48 + output.topic.len() + len(&output.key) + len(&output.value) + headers
}

fn millis(delay: Duration) -> i64 {
    delay.min(DELAY_MAX).as_nanos().div_ceil(1_000_000) as i64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ProducerRecord;

    fn finished(results: Vec<Result<Vec<JobOutput>, JobError>>, now: Instant) -> Leases {
        let mut leases = Leases::default();
        for (number, result) in results.into_iter().enumerate() {
            let id = leases
                .add(&pb::Job { receipt: number.to_string(), lease_ms: 3000, ..Default::default() }, now);
            leases.finish(id, result, now);
        }
        leases
    }

    fn outputs(count: usize) -> Result<Vec<JobOutput>, JobError> {
        Ok(vec![ProducerRecord::to("t").into(); count])
    }

    #[test]
    fn a_request_keeps_its_limits_and_the_order_of_the_response() {
        let now = Instant::now();
        let long = JobError::dead("é".repeat(3000));
        let results = vec![
            Err(JobError::postpone(Duration::MAX)),
            Err(long),
            outputs(6000),
            outputs(6000),
            outputs(10_001),
        ];
        let mut leases = finished(results, now);
        let Batch { request, ids } = leases.take_results(now);
        assert_eq!(ids, [2, 1, 0]);
        assert_eq!((request.nacks[0].error.len(), request.releases[0].delay_ms), (4096, 366 * 86_400_000));
        let Batch { request, ids } = leases.take_results(now);
        assert_eq!(ids, [3, 4]);
        assert!(request.nacks[0].error.contains("10001 outputs"));
    }

    #[test]
    fn a_lease_is_extended_until_its_result_is_stored() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let mut leases = finished(vec![outputs(1), outputs(1)], now);
        assert_eq!(leases.take_results(now).ids, [0, 1]);
        leases.remove(0);
        leases.repeat_result(1, |_| now + 2 * second);
        assert!(leases.take_extensions(now).0.ids.is_empty() && leases.take_results(now).ids.is_empty());
        assert_eq!(leases.take_extensions(now + second).0.ids, [1]);
        assert_eq!(leases.take_results(now + 2 * second).request.acks[0].outputs.len(), 1);
    }

    #[test]
    fn a_refused_request_fails_only_a_job_that_is_refused_alone() {
        let (now, error) = (Instant::now(), v1::Error::new(v1::ErrorCode::InvalidRequest, "too large"));
        let mut leases = finished(vec![outputs(1), outputs(1), outputs(0)], now);
        let all = leases.take_results(now).ids;
        assert!(leases.blame_outputs(&all, &error, now));
        for id in 0..3 {
            let Batch { request, ids } = leases.take_results(now);
            assert_eq!((ids, request.acks.len()), (vec![id], 1));
        }
        assert!(leases.blame_outputs(&[1], &error, now));
        assert!(leases.take_results(now).request.nacks[0].error.ends_with("too large"));
        assert!(!leases.blame_outputs(&[1], &error, now));
    }
}
