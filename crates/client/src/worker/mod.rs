//! A worker of a named queue: it runs a handler for each job, and the queue commits exactly one result for each.

mod job;
mod leases;
mod run;

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use semel_proto::v1::{self, ErrorCode};

pub use self::job::{Job, JobError, JobOutput};
use crate::{Cluster, Error};

const CONCURRENCY_MAX: usize = 100_000;
/// No limit in practice, and safe to add to a clock.
const YEAR: Duration = Duration::from_secs(365 * 86_400);

type Handler = Arc<dyn Fn(Job) -> BoxFuture<'static, Result<Vec<JobOutput>, JobError>> + Send + Sync>;

/// Runs a handler for the jobs of a queue. It extends their leases, stores their results, and reconnects after any outage.
///
/// A handler may run more than once for a job. The outputs of only one run are committed.
///
/// ```no_run
/// # use semel_client::{Cluster, Error, ProducerRecord, Worker};
/// # async fn example(cluster: Cluster) -> Result<(), Error> {
/// let worker = Worker::new(&cluster, "billing").concurrency(8);
/// worker.run(async |job| Ok(vec![ProducerRecord::to("invoices").value(job.value()).into()])).await
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Worker {
    cluster: Cluster,
    queue: String,
    concurrency: usize,
    time_limit: Option<Duration>,
    shutdown_timeout: Duration,
}

impl Worker {
    /// A worker for a queue that `semel queue create` has made.
    ///
    /// ```no_run
    /// # fn example(cluster: semel_client::Cluster) {
    /// let worker = semel_client::Worker::new(&cluster, "billing");
    /// # }
    /// ```
    pub fn new(cluster: &Cluster, queue: impl Into<String>) -> Self {
        let (cluster, queue) = (cluster.clone(), queue.into());
        Self { cluster, queue, concurrency: 1, time_limit: None, shutdown_timeout: Duration::from_secs(25) }
    }

    /// The most handlers that run at a time, each as a Tokio task: 1 to 100,000. Default 1.
    ///
    /// ```no_run
    /// # fn example(worker: semel_client::Worker) {
    /// let worker = worker.concurrency(200);
    /// # }
    /// ```
    pub fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency, ..self }
    }

    /// A handler that takes longer is cancelled, and its attempt fails. Default none.
    ///
    /// ```no_run
    /// # fn example(worker: semel_client::Worker) {
    /// let worker = worker.time_limit(std::time::Duration::from_secs(600));
    /// # }
    /// ```
    pub fn time_limit(self, limit: Duration) -> Self {
        Self { time_limit: Some(limit), ..self }
    }

    /// How long running jobs get after a shutdown has begun. The rest are cancelled and given back, which is no failure. Default 25 s.
    ///
    /// ```no_run
    /// # fn example(worker: semel_client::Worker) {
    /// let worker = worker.shutdown_timeout(std::time::Duration::from_secs(5));
    /// # }
    /// ```
    pub fn shutdown_timeout(self, timeout: Duration) -> Self {
        Self { shutdown_timeout: timeout.min(YEAR), ..self }
    }

    /// As [`run_until`](Self::run_until), without a shutdown.
    ///
    /// ```no_run
    /// # async fn example(worker: semel_client::Worker) -> Result<(), semel_client::Error> {
    /// worker.run(async |_job| Ok(vec![])).await
    /// # }
    /// ```
    pub async fn run<H, F>(&self, handler: H) -> Result<(), Error>
    where
        H: Fn(Job) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Vec<JobOutput>, JobError>> + Send + 'static,
    {
        self.run_until(std::future::pending::<()>(), handler).await
    }

    /// Handles jobs until `shutdown` completes, and then finishes those that are running. A panic fails only its job.
    ///
    /// It returns at most 4 s after the [shutdown timeout](Self::shutdown_timeout). Dropping the future is like a crash: the running
    /// jobs fail when their leases expire.
    ///
    /// Errors: the queue does not exist; the login is refused or lacks a right; the last results could not be stored in time.
    ///
    /// ```no_run
    /// # async fn example(worker: semel_client::Worker) -> Result<(), semel_client::Error> {
    /// worker.run_until(tokio::signal::ctrl_c(), async |_job| Ok(vec![])).await
    /// # }
    /// ```
    pub async fn run_until<H, F>(&self, shutdown: impl Future + Send, handler: H) -> Result<(), Error>
    where
        H: Fn(Job) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Vec<JobOutput>, JobError>> + Send + 'static,
    {
        self.run_boxed(shutdown.map(drop).boxed(), Arc::new(move |job| handler(job).boxed())).await
    }

    fn run_boxed<'a>(
        &'a self,
        shutdown: BoxFuture<'a, ()>,
        handler: Handler,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let problem = if !(1..=CONCURRENCY_MAX).contains(&self.concurrency) {
                format!("the concurrency must be from 1 to {CONCURRENCY_MAX}, not {}", self.concurrency)
            } else if self.time_limit == Some(Duration::ZERO) {
                "the time limit must be above 0".to_owned()
            } else {
                return run::Run::new(self, handler).until(shutdown).await;
            };
            let doing = format!("start a worker for queue {}", self.queue);
            Err(Error::local(&doing, v1::Error::new(ErrorCode::InvalidRequest, problem)))
        })
    }
}

/// When a handler without a time limit is reported, as one that hangs keeps its job for ever.
const SLOW_HANDLER: Duration = Duration::from_secs(600);

/// Runs the handler once. A panic, or the end of the time limit, is a failed attempt.
async fn attempt(handler: Handler, job: Job, limit: Option<Duration>) -> Result<Vec<JobOutput>, JobError> {
    let id = job.id.clone();
    let mut caught = std::pin::pin!(AssertUnwindSafe(async move { handler(job).await }).catch_unwind());
    let ended = match limit {
        Some(limit) => tokio::time::timeout(limit, caught)
            .await
            .map_err(|_| format!("the handler exceeded its time limit of {limit:?}"))?,
        None => match tokio::time::timeout(SLOW_HANDLER, &mut caught).await {
            Ok(ended) => ended,
            Err(_) => {
                tracing::warn!(job = id, after = ?SLOW_HANDLER, "the handler still runs and keeps its job; it has no time limit");
                caught.await
            }
        },
    };
    ended.unwrap_or_else(|panic| {
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
        Err(JobError::retry(format!("the handler panicked: {}", text.unwrap_or("no message"))))
    })
}
