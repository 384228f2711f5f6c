//! Named queues, as callers see them that have only stubs and one address.

mod cluster;
mod ordinary;
mod recovery;
mod refusals;
mod retention;
mod start;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_proto::jobs_v1::job_service_client::JobServiceClient;
use semel_proto::jobs_v1::{self as jobs, Job, JobDescription, Outcome, Policy, QueueStatus, SettleRequest};
use semel_proto::v1::PublishRecord;
use semel_tests::node::Dev;
use semel_tests::wait;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::messaging::stubs::{RUNTIME, Stubs, record, text};

const LIMIT: Duration = Duration::from_secs(60);
const FEW_SHARDS: [&str; 2] = ["offsets.topic.num.partitions=2", "transaction.state.log.num.partitions=2"];

/// One queue at one broker.
#[derive(Clone)]
struct Queue {
    stubs: Stubs,
    name: String,
    /// Of the jobs that it receives; 0 for the policy's.
    lease_ms: i64,
}

/// A node with the topics `in` and `out`.
fn start(settings: &[&str]) -> Result<(Dev, Stubs)> {
    let node = Dev::set(&[&FEW_SHARDS, settings].concat())?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    ["in", "out"].iter().try_for_each(|topic| stubs.create(topic, (1, 1), &[]))?;
    Ok((node, stubs))
}

/// Publishes the numbers as records.
fn publish(stubs: &Stubs, topic: &str, numbers: std::ops::Range<usize>) -> Result<()> {
    stubs.publish(numbers.map(|number| record(topic, number)).collect(), false)?;
    Ok(())
}

fn with_key(key: &str, value: impl ToString) -> PublishRecord {
    PublishRecord { key_text: Some(key.to_owned()), ..record("in", value) }
}

fn value(job: &Job) -> String {
    job.record.as_ref().map(text).unwrap_or_default()
}

fn reading(topic: &str) -> Policy {
    Policy { topics: vec![topic.to_owned()], ..Default::default() }
}

/// Fails unless a topic has each of the numbers once.
fn check_outputs(stubs: &Stubs, topic: &str, numbers: std::ops::Range<usize>) -> Result<()> {
    let mut found =
        stubs.values(topic, 1)?.iter().map(|value| value.parse()).collect::<Result<Vec<usize>, _>>()?;
    found.sort_unstable();
    ensure!(found.iter().copied().eq(numbers.clone()), "{} outputs for {numbers:?}: {found:?}", found.len());
    Ok(())
}

impl Queue {
    fn create(stubs: &Stubs, name: &str, policy: Policy) -> Result<Self, Status> {
        let queue = Self { stubs: stubs.clone(), name: name.to_owned(), lease_ms: 0 };
        queue.put(policy).map(|()| queue)
    }

    fn at(&self, address: SocketAddr) -> Result<Self> {
        Ok(Self { stubs: Stubs::new(address, None)?, name: self.name.clone(), ..*self })
    }

    fn client(&self) -> JobServiceClient<Channel> {
        JobServiceClient::new(self.stubs.channel.clone()).max_decoding_message_size(usize::MAX)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.stubs.metadata.clone(), Default::default(), message)
    }

    fn put(&self, policy: Policy) -> Result<(), Status> {
        let request = jobs::PutQueueRequest { queue: self.name.clone(), policy: Some(policy), mode: 0 };
        RUNTIME.block_on(self.client().put_queue(self.request(request))).map(drop)
    }

    fn receive(&self, max_jobs: i32, wait_ms: i32) -> Result<Vec<Job>, Status> {
        let (queue, lease_ms) = (self.name.clone(), self.lease_ms);
        let request = jobs::ReceiveRequest { queue, max_jobs, wait_ms: Some(wait_ms), lease_ms };
        Ok(RUNTIME.block_on(self.client().receive(self.request(request)))?.into_inner().jobs)
    }

    /// Waits for so many jobs.
    fn take(&self, count: usize) -> Result<Vec<Job>> {
        let mut jobs = Vec::new();
        while jobs.len() < count {
            let more = self.receive((count - jobs.len()).min(1000) as i32, 30_000)?;
            ensure!(!more.is_empty(), "only {} of {count} jobs came: {:?}", jobs.len(), self.status());
            jobs.extend(more);
        }
        Ok(jobs)
    }

    fn next(&self) -> Result<Job> {
        Ok(self.take(1)?.remove(0))
    }

    fn settle(&self, request: SettleRequest) -> Result<Vec<Outcome>, Status> {
        let request = self.request(SettleRequest { queue: self.name.clone(), ..request });
        Ok(RUNTIME
            .block_on(self.client().settle(request))?
            .get_ref()
            .results
            .iter()
            .map(|one| one.outcome())
            .collect())
    }

    /// Acknowledges each job with the outputs that `outputs` gives it.
    fn ack_with(
        &self,
        jobs: &[Job],
        outputs: impl Fn(&Job) -> Vec<PublishRecord>,
    ) -> Result<Vec<Outcome>, Status> {
        let acks = jobs
            .iter()
            .map(|job| jobs::Ack { receipt: job.receipt.clone(), outputs: outputs(job) })
            .collect();
        self.settle(SettleRequest { acks, ..Default::default() })
    }

    /// Acknowledges each job with a copy of its value in `out`.
    fn finish(&self, jobs: &[Job]) -> Result<()> {
        let outcomes = self.ack_with(jobs, |job| vec![record("out", value(job))])?;
        ensure!(outcomes.iter().all(|outcome| *outcome == Outcome::Applied), "{outcomes:?}");
        Ok(())
    }

    fn nack(&self, jobs: &[Job], like: &jobs::Nack) -> Result<Vec<Outcome>, Status> {
        let nacks =
            jobs.iter().map(|job| jobs::Nack { receipt: job.receipt.clone(), ..like.clone() }).collect();
        self.settle(SettleRequest { nacks, ..Default::default() })
    }

    fn kill(&self, jobs: &[Job], error: &str) -> Result<Vec<Outcome>, Status> {
        self.nack(jobs, &jobs::Nack { error: error.to_owned(), dead: true, ..Default::default() })
    }

    fn release(&self, jobs: &[Job], delay_ms: i64) -> Result<Vec<Outcome>, Status> {
        let releases =
            jobs.iter().map(|job| jobs::Release { receipt: job.receipt.clone(), delay_ms }).collect();
        self.settle(SettleRequest { releases, ..Default::default() })
    }

    fn extend(&self, job: &Job, lease_ms: i64) -> Result<Outcome, Status> {
        let extensions = vec![jobs::Extension { receipt: job.receipt.clone(), lease_ms }];
        Ok(self.settle(SettleRequest { extensions, ..Default::default() })?[0])
    }

    fn describe(&self) -> Result<jobs::Queue, Status> {
        let request = self.request(jobs::DescribeQueuesRequest { queues: vec![self.name.clone()] });
        Ok(RUNTIME.block_on(self.client().describe_queues(request))?.into_inner().queues.remove(0))
    }

    fn status(&self) -> Result<QueueStatus> {
        self.until("a status", |_| true)
    }

    fn until(&self, what: &str, holds: impl Fn(&QueueStatus) -> bool) -> Result<QueueStatus> {
        let found = wait::until(what, LIMIT, || {
            Ok(self.describe().ok().and_then(|queue| queue.status).filter(&holds))
        });
        found.with_context(|| format!("{:?}", self.describe()))
    }

    /// Ready, running, delayed, waiting and dead.
    fn counts(&self) -> Result<[i64; 5]> {
        self.status()
            .map(|status| [status.ready, status.running, status.delayed, status.waiting, status.dead])
    }

    fn list(&self) -> Result<Vec<JobDescription>> {
        let (mut all, mut page) = (Vec::new(), String::new());
        loop {
            let request = jobs::ListJobsRequest {
                queue: self.name.clone(),
                page,
                with_records: true,
                ..Default::default()
            };
            let response = RUNTIME.block_on(self.client().list_jobs(self.request(request)))?.into_inner();
            all.extend(response.jobs);
            page = response.next_page;
            if page.is_empty() {
                return Ok(all);
            }
        }
    }

    /// All dead jobs if there are no ids.
    fn redrive(&self, ids: &[&str]) -> Result<i64, Status> {
        let (all, ids) = (ids.is_empty(), ids.iter().map(|id| (*id).to_owned()).collect());
        let request = self.request(jobs::RedriveRequest { queue: self.name.clone(), ids, all });
        Ok(RUNTIME.block_on(self.client().redrive(request))?.get_ref().jobs)
    }
}
