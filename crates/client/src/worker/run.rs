//! A worker's loop, which starts the calls and the handlers that are due.

use std::{convert::Infallible, pin::pin, time::Duration};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use semel_proto::{
    jobs_v1::{self as pb, Outcome},
    v1::{self, ErrorCode},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    Handler, Job, JobError, JobOutput, Worker,
    leases::{Batch, LeaseId, Leases},
};
use crate::{
    Cluster, Error,
    error::{Failed, Safety},
    queues::{client, with_deadline},
};

/// How long Receive waits. It is short because a shutdown lets it end: the jobs of a cancelled call would fail when their leases expire.
const RECEIVE_WAIT: Duration = Duration::from_secs(1);
const RECEIVE_JOBS_MAX: usize = 1000;
/// The most Settle calls with results at a time. Extensions have a call of their own, so that a slow result costs no lease.
const SETTLES_MAX: usize = 8;
/// How long a few results wait for more while another call is under way.
const LINGER: Duration = Duration::from_millis(5);
/// How often the queue must be missing, because one broker may lag behind the one that created it.
const NOT_FOUND_MAX: u32 = 3;
/// How long a shutdown waits for Receive calls, and after its timeout for the last results.
const GRACE: Duration = Duration::from_secs(4);

pub(super) struct Run<'a> {
    worker: &'a Worker,
    handler: Handler,
    leases: Leases,
    handlers: JoinSet<(LeaseId, Result<Vec<JobOutput>, JobError>)>,
    calls: FuturesUnordered<BoxFuture<'static, Response>>,
    /// The slots that Receive calls may fill.
    requested: usize,
    /// Whether the last Receive returned jobs.
    is_busy: bool,
    /// The earliest time of the next Receive.
    receive_at: Instant,
    settles: usize,
    is_extending: bool,
    /// Calls in a row that have failed, and those of them that did not find the queue.
    failures: u32,
    not_found: u32,
    stopped_at: Option<Instant>,
    /// Why the worker stops, unless it was asked to.
    error: Option<Error>,
}

enum Response {
    Jobs { requested: usize, result: Result<pb::ReceiveResponse, Failed> },
    Results { ids: Vec<LeaseId>, result: Result<Vec<pb::SettleResult>, Failed> },
    Extensions { ids: Vec<LeaseId>, sent_at: Instant, result: Result<Vec<pb::SettleResult>, Failed> },
}

impl<'a> Run<'a> {
    pub(super) fn new(worker: &'a Worker, handler: Handler) -> Self {
        Self {
            worker,
            handler,
            leases: Leases::default(),
            handlers: JoinSet::new(),
            calls: FuturesUnordered::new(),
            requested: 0,
            is_busy: false,
            receive_at: Instant::now(),
            settles: 0,
            is_extending: false,
            failures: 0,
            not_found: 0,
            stopped_at: None,
            error: None,
        }
    }

    pub(super) async fn until(mut self, mut shutdown: BoxFuture<'_, ()>) -> Result<(), Error> {
        let mut refresh = pin!(refresh_brokers(&self.worker.cluster));
        let mut timer = pin!(sleep(Duration::ZERO));
        loop {
            let now = Instant::now();
            while let Some(joined) = self.handlers.try_join_next() {
                joined.into_iter().for_each(|(id, result)| self.leases.finish(id, result, now));
            }
            if let Some(ended) = self.drain(now) {
                return self.error.map_or(ended, Err);
            }
            self.start_calls(now);
            let wake_at = self.wake_at(now);
            if let Some(at) = wake_at.filter(|at| *at != timer.deadline()) {
                timer.as_mut().reset(at);
            }
            tokio::select! {
                biased;
                () = &mut shutdown, if self.stopped_at.is_none() => self.stopped_at = Some(Instant::now()),
                Some(response) = self.calls.next() => self.on_response(response)?,
                Some(joined) = self.handlers.join_next() => {
                    joined.into_iter().for_each(|(id, result)| self.leases.finish(id, result, Instant::now()));
                }
                () = &mut timer, if wake_at.is_some() => {}
                never = &mut refresh => match never {},
            }
        }
    }

    /// Advances a shutdown, and returns its result once it is over.
    fn drain(&mut self, now: Instant) -> Option<Result<(), Error>> {
        let (stopping_for, timeout) = (now - self.stopped_at?, self.worker.shutdown_timeout);
        if stopping_for >= timeout && self.leases.running() > 0 {
            self.handlers.abort_all();
            self.leases.release_running(now);
        }
        match self.leases.len() {
            0 => (self.requested == 0 || stopping_for >= GRACE).then_some(Ok(())),
            held => (stopping_for >= timeout + GRACE).then(|| {
                let text = format!("the shutdown timeout has passed, so these jobs may run again: {held}");
                let error = v1::Error::new(ErrorCode::RequestTimedOut, text);
                let doing = format!("store the last results in queue {}", self.worker.queue);
                Err(Failed::answered(&self.worker.cluster.any(), error).into_error(&doing, 1, true))
            }),
        }
    }

    /// The number of jobs that is worth a call while another is under way.
    fn batch_min(&self) -> usize {
        self.worker.concurrency.div_ceil(4).min(RECEIVE_JOBS_MAX)
    }

    fn start_calls(&mut self, now: Instant) {
        let Worker { cluster, concurrency, .. } = self.worker;
        while self.stopped_at.is_none() && now >= self.receive_at {
            // A slot is free when its handler has ended, but results must not pile up while they cannot be stored.
            let taken = self.leases.running().max(self.leases.blocking().saturating_sub(*concurrency));
            let free = concurrency.saturating_sub(taken + self.requested).min(RECEIVE_JOBS_MAX);
            if free == 0 || self.requested > 0 && !(self.is_busy && free >= self.batch_min()) {
                break;
            }
            self.requested += free;
            let call = receive(cluster.clone(), self.worker.queue.clone(), free);
            self.calls.push(call.map(move |result| Response::Jobs { requested: free, result }).boxed());
        }
        while self.settle_at().is_some_and(|at| at <= now) {
            let Batch { request, ids } = self.leases.take_results(now);
            self.settles += 1;
            let call = self.settle(request, ids.len(), cluster.config().request_timeout);
            self.calls.push(call.map(|result| Response::Results { ids, result }).boxed());
        }
        if self.extend_at().is_some_and(|at| at <= now) {
            let (Batch { request, ids }, lease) = self.leases.take_extensions(now);
            self.is_extending = true;
            // Short enough to try another broker before the lease ends.
            let timeout = (lease / 3).max(Duration::from_secs(1)).min(cluster.config().request_timeout);
            let call = self.settle(request, ids.len(), timeout);
            self.calls
                .push(call.map(move |result| Response::Extensions { ids, sent_at: now, result }).boxed());
        }
    }

    fn settle_at(&self) -> Option<Instant> {
        let first = self.leases.result_due(0).filter(|_| self.settles < SETTLES_MAX)?;
        if self.settles == 0 {
            return Some(first);
        }
        Some(
            self.leases
                .result_due(self.batch_min() - 1)
                .map_or(first + LINGER, |full| full.min(first + LINGER)),
        )
    }

    fn extend_at(&self) -> Option<Instant> {
        self.leases.extension_due().filter(|_| !self.is_extending)
    }

    fn wake_at(&self, now: Instant) -> Option<Instant> {
        let timeout = self.worker.shutdown_timeout;
        let stages =
            self.stopped_at.into_iter().flat_map(|at| [at + GRACE, at + timeout, at + timeout + GRACE]);
        let times = stages.chain([self.receive_at]).chain(self.settle_at()).chain(self.extend_at());
        times.filter(|at| *at > now).min()
    }

    /// Errors: no result can be stored any more.
    fn on_response(&mut self, response: Response) -> Result<(), Error> {
        let (now, cluster) = (Instant::now(), &self.worker.cluster);
        match response {
            Response::Jobs { requested, result } => {
                self.requested -= requested;
                self.is_busy = result.as_ref().is_ok_and(|response| !response.jobs.is_empty());
                match self.judge("receive jobs from", result) {
                    Ok(Some(response)) => response.jobs.into_iter().for_each(|job| self.start(job, now)),
                    Ok(None) => self.receive_at = now + cluster.backoff(self.failures),
                    Err(error) => {
                        self.stopped_at.get_or_insert(now);
                        self.error.get_or_insert(error);
                    }
                }
            }
            Response::Results { ids, result } => {
                self.settles -= 1;
                if let Err(failed) = &result
                    && is_bad_request(failed)
                    && self.leases.blame_outputs(&ids, &failed.error, now)
                {
                    return Ok(());
                }
                let results = self.judge("store results in", result)?.unwrap_or_default();
                self.on_results(&ids, &results, now);
            }
            Response::Extensions { ids, sent_at, result } => {
                self.is_extending = false;
                let results = self.judge("extend leases in", result)?.unwrap_or_default();
                let retry_at = now + cluster.backoff(self.failures.max(1));
                for (at, id) in ids.into_iter().enumerate() {
                    match results.get(at).map(pb::SettleResult::outcome) {
                        Some(Outcome::Applied) => self.leases.extend_again(id, |lease| sent_at + lease / 3),
                        // The handler goes on, because the first acknowledgement counts even without a lease.
                        Some(Outcome::LeaseLost | Outcome::AlreadyFinished) => {
                            tracing::debug!(job = self.leases.job_id(id), "lease ended");
                        }
                        _ => self.leases.extend_again(id, |_| retry_at),
                    }
                }
            }
        }
        Ok(())
    }

    /// `results` is empty after a call that failed.
    fn on_results(&mut self, ids: &[LeaseId], results: &[pb::SettleResult], now: Instant) {
        // One jitter for all, so that they are repeated in one request.
        let mut backoff = (0, now);
        for (at, &id) in ids.iter().enumerate() {
            let error = results.get(at).and_then(|result| result.error.as_ref()).map(tracing::field::display);
            match results.get(at).map(pb::SettleResult::outcome) {
                Some(Outcome::LeaseLost) if error.is_some() => {
                    tracing::warn!(job = self.leases.job_id(id), error, "result not stored");
                    self.leases.remove(id);
                }
                Some(Outcome::Applied | Outcome::AlreadyFinished | Outcome::LeaseLost) => {
                    self.leases.remove(id)
                }
                Some(Outcome::OutputRefused) => {
                    tracing::warn!(job = self.leases.job_id(id), error, "outputs refused");
                    self.leases.remove(id);
                }
                Some(Outcome::Retry | Outcome::Unspecified) | None => {
                    tracing::debug!(job = self.leases.job_id(id), error, "result not stored yet");
                    self.leases.repeat_result(id, |tries| {
                        if backoff.0 != tries {
                            backoff = (tries, now + self.worker.cluster.backoff(tries));
                        }
                        backoff.1
                    });
                }
            }
        }
    }

    /// `None` if the call is to be repeated. Errors: repeating it would not help.
    fn judge<T>(&mut self, doing: &str, result: Result<T, Failed>) -> Result<Option<T>, Error> {
        let failed = match result {
            Ok(response) => {
                (self.failures, self.not_found) = (0, 0);
                return Ok(Some(response));
            }
            Err(failed) => failed,
        };
        self.failures = self.failures.saturating_add(1);
        let doing = format!("{doing} queue {}", self.worker.queue);
        let may_pass = match failed.code() {
            ErrorCode::UnknownTopicOrPartition => {
                self.not_found += 1;
                self.not_found < NOT_FOUND_MAX
            }
            // Such as a proxy's response while its brokers restart.
            ErrorCode::UnknownServerError => {
                self.worker.cluster.look_elsewhere(&failed.address);
                true
            }
            _ => !failed.is_denial() && failed.may_retry(Safety::Repeatable),
        };
        if !may_pass {
            return Err(failed.into_error(&doing, 1, false));
        }
        if self.failures.is_power_of_two() {
            tracing::warn!(doing, address = failed.address, error = %failed.error, "call failed; retrying");
        }
        Ok(None)
    }

    fn start(&mut self, job: pb::Job, now: Instant) {
        let id = self.leases.add(&job, now);
        if self.stopped_at.is_some() {
            return self.leases.finish(id, Err(JobError::postpone(Duration::ZERO)), now);
        }
        let attempt = super::attempt(self.handler.clone(), Job::new(job), self.worker.time_limit);
        self.handlers.spawn(attempt.map(move |result| (id, result)));
    }

    fn settle(
        &self,
        request: pb::SettleRequest,
        receipts: usize,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<pb::SettleResult>, Failed>> {
        let cluster = self.worker.cluster.clone();
        let request =
            with_deadline(pb::SettleRequest { queue: self.worker.queue.clone(), ..request }, timeout);
        Box::pin(async move {
            let address = cluster.any();
            let mut client = client(cluster.channel(&address)?);
            let results = cluster.settle_within(timeout, &address, client.settle(request)).await?.results;
            if results.len() != receipts {
                let text = format!("the response has {} results for {receipts} receipts", results.len());
                return Err(Failed::answered(&address, v1::Error::new(ErrorCode::UnknownServerError, text)));
            }
            Ok(results)
        })
    }
}

async fn receive(cluster: Cluster, queue: String, jobs: usize) -> Result<pb::ReceiveResponse, Failed> {
    let (address, timeout) = (cluster.any(), RECEIVE_WAIT.saturating_add(cluster.config().request_timeout));
    let wait_ms = Some(RECEIVE_WAIT.as_millis() as i32);
    let request = pb::ReceiveRequest { queue, max_jobs: jobs as i32, wait_ms, lease_ms: 0 };
    let mut client = client(cluster.channel(&address)?);
    let call = client.receive(with_deadline(request, timeout));
    cluster.settle_within(timeout, &address, call).await
}

/// Learns of new brokers, because a worker may outlive all that it began with.
async fn refresh_brokers(cluster: &Cluster) -> Infallible {
    loop {
        sleep(cluster.config().metadata_max_age.clamp(GRACE, Duration::from_secs(3600))).await;
        if let Err(failed) = Box::pin(cluster.look_at(&cluster.any())).await {
            tracing::debug!(address = failed.address, error = %failed.error, "cannot refresh the brokers");
        }
    }
}

fn is_bad_request(failed: &Failed) -> bool {
    !failed.is_denial()
        && !failed.may_retry(Safety::Repeatable)
        && failed.code() != ErrorCode::UnknownServerError
}
