//! The evidence about a work queue: its counts, a sample of its jobs, and its partitions.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use semel_client::{
    Cluster, Error,
    diagnosis_v1::DescribeActivityRequest,
    jobs_v1::{self, JobState},
    v1::{self, AclResourceType},
};
use semel_metadata::queue::PREFIX;
use tokio::time::{Instant, sleep_until};

use super::{Gathering, is_unknown_topic, subject, within};
use crate::explain::evidence::{Evidence, Partition, Queue, Subject};

/// The oldest jobs of each state that are looked at.
const SAMPLE: i32 = 100;
/// The least time between the two counts of a backlog.
const TREND: Duration = Duration::from_secs(2);
const JOBS: &str = "Its jobs' errors";

/// `None` if there is no such queue. A backlog that is `stuck_after` old is counted twice.
pub(crate) fn queue<'a>(
    cluster: &'a Cluster,
    name: &'a str,
    stuck_after: Duration,
) -> BoxFuture<'a, Result<Option<(Queue, Evidence)>, Error>> {
    Box::pin(async move {
        let mut queue = match subject(Box::pin(describe(cluster, name))).await? {
            Subject::Found(described) => Queue {
                policy: described.policy.unwrap_or_default(),
                status: described.status.ok_or_else(|| described.error.unwrap_or_default()),
                sample: Vec::new(),
                trend: None,
            },
            Subject::Missing => return Ok(None),
            Subject::Unavailable(why) => Queue::unreachable(why),
        };
        let (counted, mut gathering) = (Instant::now(), Gathering::new(cluster));
        if let Ok(status) = &queue.status {
            match may_list_jobs(cluster, name, &queue.policy.topics).await {
                true => queue.sample = gathering.sample(name, status).await,
                false => gathering.gap(JOBS, "you need READ on the group with its name, and on its topics"),
            }
        }
        let topics = gathering.topics(queue.policy.topics.iter().map(String::as_str).collect()).await;
        if !gathering.evidence.missing_topics.is_empty() {
            let deleted = gathering.optional("Deleted topics", cluster.admin().list_deleted_topics()).await;
            gathering.evidence.deleted_topics = deleted.unwrap_or_default();
        }
        gathering.partitions(&topics, |_, _| Some(Vec::new())).await;
        gathering.state_partition(&format!("{PREFIX}{name}"), name).await;
        if gathering.evidence.partitions.iter().any(Partition::is_held) {
            gathering.open_transactions().await;
            Box::pin(gathering.other_partitions(&[])).await;
        }
        if let Ok(status) = &queue.status
            && status.ready > 0
            && !queue.lacks_workers(stuck_after)
            && Duration::from_millis(status.oldest_ready_ms.unsigned_abs()) >= stuck_after
        {
            sleep_until(counted + TREND).await;
            let later = gathering.optional("The trend of its backlog", describe(cluster, name)).await;
            let later = later.flatten().and_then(|queue| queue.status);
            queue.trend = later.map(|later| (later.ready - status.ready, counted.elapsed()));
        }
        Ok(Some((queue, gathering.finish(DescribeActivityRequest::default()).await)))
    })
}

async fn describe(cluster: &Cluster, name: &str) -> Result<Option<jobs_v1::Queue>, Error> {
    let request = jobs_v1::DescribeQueuesRequest { queues: vec![name.to_owned()] };
    match cluster.admin().describe_queues(request).await {
        Ok(mut response) => Ok(response.queues.pop()),
        Err(error) if is_unknown_topic(error.code()) => Ok(None),
        Err(error) => Err(error),
    }
}

/// False only if ACLs are known to deny it. Trying would leave a denial, which the explanation would then report as a cause.
async fn may_list_jobs(cluster: &Cluster, name: &str, topics: &[String]) -> bool {
    let (admin, topics) = (cluster.admin(), topics.iter().map(|topic| (AclResourceType::Topic, &**topic)));
    let rights: Vec<_> = topics
        .chain([(AclResourceType::Group, name)])
        .map(|(resource_type, name)| v1::ExplainAccessRequest {
            operation: v1::AclOperation::Read.into(),
            resource_type: resource_type.into(),
            name: name.to_owned(),
            ..Default::default()
        })
        .collect();
    let answers = join_all(rights.into_iter().map(|right| within(admin.explain_access(right)))).await;
    answers.into_iter().flatten().all(|access| access.allowed || !access.enforced)
}

impl Gathering<'_> {
    async fn sample(&mut self, name: &str, status: &jobs_v1::QueueStatus) -> Vec<jobs_v1::JobDescription> {
        let admin = self.cluster.admin();
        let states = [
            (JobState::Dead, status.dead),
            (JobState::Delayed, status.delayed),
            (JobState::Running, status.running),
            (JobState::Ready, status.ready),
            (JobState::Waiting, status.waiting),
        ];
        let lists = states.into_iter().filter(|(_, count)| *count > 0).map(|(state, _)| {
            within(admin.list_jobs(jobs_v1::ListJobsRequest {
                queue: name.to_owned(),
                state: state.into(),
                limit: SAMPLE,
                // Only the keys tell which job another waits for.
                with_records: status.waiting > 0,
                ..Default::default()
            }))
        });
        let lists = join_all(lists).await.into_iter();
        let mut jobs: Vec<_> =
            lists.filter_map(|list| self.or_gap(JOBS, list)).flat_map(|list| list.jobs).collect();
        // A job may have changed its state between two of the calls.
        let mut seen = std::collections::BTreeSet::new();
        jobs.retain(|job| seen.insert(job.id.clone()));
        jobs
    }
}
