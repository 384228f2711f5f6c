//! The evidence that every explanation needs: health, refusals, addresses, denials, throttling and stalled partitions.

use std::{collections::BTreeSet, time::Duration};

use semel_client::{
    Cluster,
    diagnosis_v1::{DescribeActivityRequest, DescribeActivityResponse},
    mirror_v1::MirrorStatus,
    storage_v1::TopicTiering,
    v1,
};
use semel_metadata::shard_of;
use tokio::time::{Instant, sleep};

use super::{Gathering, NEEDS_CLUSTER, is_unknown_topic, within};
use crate::explain::{
    addresses,
    evidence::{Evidence, Partition},
};

/// A high watermark that does not move for this long is stalled, as in the health check.
const STALLED: Duration = Duration::from_secs(3);
const STALL_POLL: Duration = Duration::from_millis(250);

impl Gathering<'_> {
    pub(super) async fn state_partition(&mut self, topic: &str, key: &str) {
        let what = format!("Its partition of {topic}");
        let topics = self
            .optional(&what, self.cluster.admin().describe_topics(vec![topic.to_owned()]))
            .await
            .unwrap_or_default();
        let Some(topic) = topics.first() else { return };
        if let Some(error) = topic.error.as_ref().filter(|error| !is_unknown_topic(Some(error.error_code())))
        {
            return self.gap(&what, &error.to_string());
        }
        let index = i32::try_from(topic.partitions.len())
            .ok()
            .and_then(|count| shard_of(key, count))
            .map(|index| index.get());
        let Some(placement) = topic.partitions.iter().find(|one| Some(one.partition) == index) else {
            return;
        };
        let partition =
            Partition { topic: topic.name.clone(), placement: placement.clone(), ..Default::default() };
        let log = Box::pin(self.cluster.inspector().partitions_of(&topics, &[partition.query(Vec::new())]))
            .await
            .pop();
        self.evidence.state_partition = log.map(|log| Partition { log, ..partition });
    }

    /// Sends all requests at the same time, so that a node that does not respond costs one timeout.
    pub(super) async fn ask_brokers(&mut self, mut request: DescribeActivityRequest) {
        let partitions = self.evidence.partitions.iter().chain(&self.evidence.other_partitions);
        request.topics = partitions.map(|one| one.topic.clone()).collect();
        request.topics.sort_unstable();
        request.topics.dedup();
        let (cluster, inspector, admin) = (self.cluster, self.cluster.inspector(), self.cluster.admin());
        let (health, activity, (addresses, unchecked), throttles, denials, stalled, mirrors, tiered) = tokio::join!(
            within(admin.check_health(v1::CheckHealthRequest::default())),
            Box::pin(inspector.activity(&request)),
            Box::pin(addresses::check(cluster)),
            Box::pin(inspector.throttles()),
            within(async { Ok(inspector.denials().await) }),
            within(stalled(cluster, &self.evidence)),
            within(mirrors(cluster, &self.evidence)),
            within(tiered(cluster, &request.topics)),
        );
        if mirrors.is_err() {
            // They may be transactions of a mirror's source.
            self.evidence.hanging.clear();
        }
        self.evidence.mirrors = self.or_gap("Mirrors", mirrors).unwrap_or_default();
        self.evidence.is_health_unknown = health.is_err();
        self.evidence.health = self.or_gap("The cluster's health", health).unwrap_or_default().causes;
        for (broker, response) in self.responses("Refused reads and writes", activity) {
            self.add_activity(broker, response);
        }
        self.evidence.addresses = addresses;
        self.responses("Advertised addresses", unchecked);
        for (broker, response) in self.responses("Throttled clients", throttles) {
            self.evidence.throttles.extend(response.throttles.into_iter().map(|throttle| (broker, throttle)));
        }
        let denials = self.or_gap("Denied clients", denials).unwrap_or_default();
        self.evidence.denials =
            self.responses("Denied clients", denials).into_iter().flat_map(|(_, denials)| denials).collect();
        let stalled = self.or_gap("The progress of replication", stalled).unwrap_or_default();
        let tiered = self.or_gap("Tiered records", tiered).unwrap_or_default();
        let Evidence { partitions, state_partition, other_partitions, .. } = &mut self.evidence;
        for partition in partitions.iter_mut().chain(state_partition).chain(other_partitions) {
            partition.is_stalled = stalled.contains(&partition.name());
            if let Ok(at) = tiered.binary_search_by(|topic| topic.name.cmp(&partition.topic)) {
                partition.tiering = tiered[at].partitions.get(partition.index() as usize).copied();
            }
        }
    }

    fn add_activity(&mut self, broker: i32, response: DescribeActivityResponse) {
        if response.restricted {
            self.gap("Other users' refused, denied and throttled requests", NEEDS_CLUSTER);
        }
        let evidence = &mut self.evidence;
        // In the other topics of blocking transactions, only transactional writes matter.
        let is_own =
            |topic: &String| evidence.partitions.binary_search_by(|one| one.topic.cmp(topic)).is_ok();
        let refusals = response
            .refusals
            .into_iter()
            .filter(|one| is_own(&one.topic) || !one.transactional_id.is_empty());
        evidence.refusals.extend(refusals.map(|refusal| (broker, refusal)));
        evidence.readers.extend(response.readers.into_iter().filter(|one| is_own(&one.topic)));
        evidence.share_read_committed = evidence.share_read_committed.or(response.share_read_committed);
        for mut log in response.uncommitted {
            if let Ok(at) = evidence
                .partitions
                .binary_search_by(|one| (&one.topic, one.index()).cmp(&(&log.topic, log.partition)))
            {
                evidence.partitions[at].uncommitted = log.readable.pop();
            }
        }
    }
}

async fn tiered(cluster: &Cluster, topics: &[String]) -> Result<Vec<TopicTiering>, semel_client::Error> {
    // An empty list would mean every topic.
    if topics.is_empty() { Ok(Vec::new()) } else { cluster.admin().tiered_topics_at_leaders(topics).await }
}

async fn mirrors(cluster: &Cluster, evidence: &Evidence) -> Result<Vec<MirrorStatus>, semel_client::Error> {
    let mut mirrors = match cluster.admin().describe_mirrors("", true).await {
        // The health check needs the same permission, and reports that gap.
        Err(error) if error.is_permission_denied() => Vec::new(),
        described => described?,
    };
    mirrors.retain_mut(|mirror| {
        mirror
            .topics
            .retain(|topic| evidence.partitions.binary_search_by(|one| one.topic.cmp(&topic.name)).is_ok());
        !mirror.topics.is_empty()
    });
    Ok(mirrors)
}

/// Watches the partitions that have unreplicated records. Unlike the health check, this needs no permission on the cluster.
async fn stalled(cluster: &Cluster, evidence: &Evidence) -> Result<BTreeSet<String>, semel_client::Error> {
    let mut waiting: Vec<&Partition> =
        evidence.needed_partitions().chain(&evidence.other_partitions).collect();
    waiting.retain(|one| {
        one.log.high_watermark < one.log.log_end_offset && one.placement.isr.len() >= one.min_isr()
    });
    let deadline = Instant::now() + STALLED;
    while !waiting.is_empty() && Instant::now() < deadline {
        sleep(STALL_POLL).await;
        let queries: Vec<_> = waiting.iter().map(|one| one.query(Vec::new())).collect();
        let mut logs = cluster.inspector().partitions(&queries).await?.into_iter();
        waiting.retain(|one| {
            logs.next().is_some_and(|log| log.error.is_none() && log.high_watermark == one.log.high_watermark)
        });
    }
    Ok(waiting.into_iter().map(Partition::name).collect())
}
