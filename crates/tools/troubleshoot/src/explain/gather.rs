//! Asking the cluster for evidence. Only the subject itself must be had; whatever else fails becomes a gap.

mod brokers;
mod queue;

use std::{collections::BTreeSet, pin::Pin, time::Duration};

use futures::future::BoxFuture;
use semel_client::{
    Cluster, Error, NodeResult,
    diagnosis_v1::DescribeActivityRequest,
    v1::{self, ErrorCode},
};
use semel_metadata::{CoordinatorKind, shard_of};
use semel_model::causes::one_line;

pub(crate) use self::queue::queue;
use crate::explain::{
    evidence::{Evidence, Group, Partition, Subject, producer_id},
    words,
};

/// The time for one question with its retries: long enough for a shard to move, and short enough to wait for during an outage.
const TIMEOUT: Duration = Duration::from_secs(8);
/// The topics of a transaction whose readers are looked up.
const READ_TOPICS_MAX: usize = 8;
const NEEDS_CLUSTER: &str = "you need DESCRIBE on the cluster";

pub(crate) fn group<'a>(
    cluster: &'a Cluster,
    name: &'a str,
) -> BoxFuture<'a, Result<(Subject<Group>, Evidence), Error>> {
    Box::pin(async move {
        let mut gathering = Gathering::new(cluster);
        let subject = match subject(Box::pin(cluster.inspector().group(name))).await? {
            Subject::Found(inspection) => Subject::Found(gathering.around_group(inspection).await),
            Subject::Missing => Subject::Missing,
            Subject::Unavailable(why) => Subject::Unavailable(why),
        };
        let mut request = DescribeActivityRequest::default();
        if let Subject::Found(group) = &subject {
            request.share_group = (group.inspection.r#type == "share").then(|| name.to_owned());
            let held = gathering.evidence.partitions.iter().filter(|one| one.is_held());
            request.uncommitted = held
                .map(|one| one.query(vec![group.position(&one.topic, one.index()).map_or(0, |at| at.offset)]))
                .collect();
        }
        gathering.state_partition(CoordinatorKind::Group.topic(), name).await;
        if let Subject::Found(group) = &subject {
            Box::pin(gathering.other_partitions(&group.inspection.pending_offsets)).await;
        }
        Ok((subject, gathering.finish(request).await))
    })
}

pub(crate) fn topic<'a>(cluster: &'a Cluster, name: &'a str) -> BoxFuture<'a, Result<Evidence, Error>> {
    Box::pin(async move {
        let mut gathering = Gathering::new(cluster);
        match Box::pin(cluster.admin().describe_topic(name)).await {
            Ok(topic) => gathering.partitions(&[topic], |_, _| Some(Vec::new())).await,
            Err(error) if is_unknown_topic(error.code()) => {}
            Err(error) => return Err(error),
        }
        if gathering.evidence.partitions.iter().any(Partition::is_held) {
            gathering.open_transactions().await;
            Box::pin(gathering.other_partitions(&[])).await;
            gathering
                .groups(v1::InspectGroupsRequest { topic: Some(name.to_owned()), ..Default::default() })
                .await;
        }
        Ok(gathering.finish(DescribeActivityRequest::default()).await)
    })
}

pub(crate) fn transaction<'a>(
    cluster: &'a Cluster,
    name: &'a str,
) -> BoxFuture<'a, Result<(Subject<v1::TransactionInspection>, Evidence), Error>> {
    Box::pin(async move {
        let mut gathering = Gathering::new(cluster);
        let subject = subject(Box::pin(cluster.inspector().transaction(name))).await?;
        if let Subject::Found(transaction) = &subject
            && transaction.open_for_ms.is_some()
        {
            gathering.around_transaction(transaction).await;
        }
        gathering.state_partition(CoordinatorKind::Transaction.topic(), name).await;
        let request =
            DescribeActivityRequest { transactional_id: Some(name.to_owned()), ..Default::default() };
        Ok((subject, gathering.finish(request).await))
    })
}

/// A coordinator that does not respond is a cause, not an error.
async fn subject<T>(
    call: Pin<Box<impl Future<Output = Result<Option<T>, Error>>>>,
) -> Result<Subject<T>, Error> {
    match tokio::time::timeout(TIMEOUT, call).await {
        Ok(Ok(found)) => Ok(found.map_or(Subject::Missing, Subject::Found)),
        Ok(Err(error)) if error.is_retriable() => Ok(Subject::Unavailable(one_line(&error))),
        Ok(Err(error)) => Err(error),
        Err(_) => Ok(Subject::Unavailable(silence())),
    }
}

struct Gathering<'a> {
    cluster: &'a Cluster,
    evidence: Evidence,
}

impl<'a> Gathering<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        Self { cluster, evidence: Evidence::default() }
    }

    async fn around_group(&mut self, inspection: v1::GroupInspection) -> Group {
        let mut group = Group { inspection, description: None };
        if group.inspection.members > 0 {
            group.description = self
                .optional("The group's members", self.cluster.group(&group.inspection.group_id).describe())
                .await;
        }
        let topics = self.topics(group.topics()).await;
        // The leader counts from the start of the log if that is later.
        self.partitions(&topics, |topic, index| {
            Some(vec![group.position(topic, index).map_or(0, |at| at.offset)])
        })
        .await;
        if !group.inspection.pending_offsets.is_empty()
            || self.evidence.partitions.iter().any(Partition::is_held)
        {
            self.open_transactions().await;
        }
        group
    }

    async fn around_transaction(&mut self, transaction: &v1::TransactionInspection) {
        let partitions = transaction.transaction.iter().flat_map(|transaction| &transaction.partitions);
        let written: BTreeSet<(&str, i32)> = partitions.map(|one| (&*one.topic, one.partition)).collect();
        let names: BTreeSet<&str> = written.iter().map(|(topic, _)| *topic).collect();
        let topics = self.topics(names).await;
        self.partitions(&topics, |topic, index| written.contains(&(topic, index)).then(Vec::new)).await;
        self.groups(v1::InspectGroupsRequest { producer_id: producer_id(transaction), ..Default::default() })
            .await;
        let read: Vec<String> =
            topics.into_iter().filter(|topic| !topic.internal).map(|topic| topic.name).collect();
        if read.len() > READ_TOPICS_MAX {
            self.evidence.gaps.push(format!(
                "Consumers were looked up in only {READ_TOPICS_MAX} of its {} topics.",
                read.len()
            ));
        }
        for topic in read.into_iter().take(READ_TOPICS_MAX) {
            if !self.groups(v1::InspectGroupsRequest { topic: Some(topic), ..Default::default() }).await {
                break;
            }
        }
    }

    /// Those that exist and may be described, by name.
    async fn topics(&mut self, names: BTreeSet<&str>) -> Vec<v1::Topic> {
        let names = names.into_iter().map(str::to_owned).collect();
        let mut topics = self
            .optional("Its topics", self.cluster.admin().describe_topics(names))
            .await
            .unwrap_or_default();
        for topic in topics.extract_if(.., |topic| topic.error.is_some()) {
            let error = topic.error.unwrap_or_default();
            if is_unknown_topic(Some(error.error_code())) {
                self.evidence.missing_topics.push(topic.name);
            } else {
                self.gap(&format!("Topic {}", topic.name), &error.to_string());
            }
        }
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
    }

    /// Inspects the partitions for which `count_from` gives offsets to count from, if only none.
    async fn partitions(&mut self, topics: &[v1::Topic], count_from: impl Fn(&str, i32) -> Option<Vec<i64>>) {
        let (mut queries, mut placements) = (Vec::new(), Vec::new());
        for topic in topics {
            for placement in &topic.partitions {
                if let Some(count_from) = count_from(&topic.name, placement.partition) {
                    queries.push(v1::PartitionQuery {
                        topic: topic.name.clone(),
                        partition: placement.partition,
                        count_from,
                    });
                    placements.push(placement.clone());
                }
            }
        }
        let logs = self.cluster.inspector().partitions_of(topics, &queries).await;
        let partitions = placements.into_iter().zip(logs);
        self.evidence.partitions = partitions
            .map(|(placement, log)| Partition {
                topic: log.topic.clone(),
                placement,
                log,
                ..Default::default()
            })
            .collect();
    }

    /// Whether they could be had.
    async fn groups(&mut self, filter: v1::InspectGroupsRequest) -> bool {
        let Some(response) =
            self.optional("The waiting groups", self.cluster.inspector().groups(filter)).await
        else {
            return false;
        };
        if response.truncated {
            self.gap("Some of the waiting groups", "they have too many offsets");
        }
        self.evidence.groups.extend(response.groups);
        true
    }

    async fn open_transactions(&mut self) {
        let (what, inspector) = ("The open transactions", self.cluster.inspector());
        let open = match subject(Box::pin(async { inspector.open_transactions().await.map(Some) })).await {
            Ok(Subject::Found(open)) => open,
            Ok(Subject::Missing) => return,
            Ok(Subject::Unavailable(why)) => {
                self.gap(what, &why);
                self.evidence.transactions_unavailable = Some(why);
                return;
            }
            Err(error) => return self.gap(what, &reason(&error)),
        };
        self.evidence.open_transactions =
            open.into_iter().filter_map(|one| Some((producer_id(&one)?, one))).collect();
        let evidence = &self.evidence;
        let unlisted = evidence
            .partitions
            .iter()
            .filter(|one| one.holder().is_some() && evidence.transaction_of(one).is_none());

        let queries: Vec<_> = unlisted.map(|one| one.query(Vec::new())).collect();
        if !queries.is_empty() {
            self.look_again(&queries).await;
        }
    }

    /// A blocking transaction cannot complete while any of its partitions is unavailable.
    async fn other_partitions(&mut self, pending: &[v1::group_inspection::PendingOffset]) {
        let evidence = &self.evidence;
        let with_records = evidence.partitions.iter().filter_map(Partition::holder);
        let producers: BTreeSet<i64> =
            with_records.chain(pending.iter().map(|offset| offset.producer_id)).collect();
        let blocking =
            producers.iter().filter_map(|id| evidence.open_transactions.get(id)?.transaction.as_ref());
        let mut written: BTreeSet<(&str, i32)> =
            blocking.flat_map(|one| &one.partitions).map(|one| (&*one.topic, one.partition)).collect();
        for known in evidence.needed_partitions() {
            written.remove(&(&*known.topic, known.index()));
        }
        if written.is_empty() {
            return;
        }
        let mut other = Self::new(self.cluster);
        let topics = other.topics(written.iter().map(|(topic, _)| *topic).collect()).await;
        other.partitions(&topics, |topic, index| written.contains(&(topic, index)).then(Vec::new)).await;
        self.evidence.other_partitions = other.evidence.partitions;
        self.evidence.gaps.extend(other.evidence.gaps);
    }

    /// A transaction that no coordinator lists has ended meanwhile, or is hidden from the caller, or hangs.
    async fn look_again(&mut self, queries: &[v1::PartitionQuery]) {
        let complete = tokio::time::timeout(TIMEOUT, Box::pin(every_open_transaction(self.cluster)))
            .await
            .ok()
            .flatten();
        let logs = self
            .optional("The partitions", self.cluster.inspector().partitions(queries))
            .await
            .unwrap_or_default();
        let Evidence { partitions, hanging, .. } = &mut self.evidence;
        for log in logs {
            let Ok(at) = partitions
                .binary_search_by(|one| (&one.topic, one.index()).cmp(&(&log.topic, log.partition)))
            else {
                continue;
            };
            let partition = &mut partitions[at];
            let first = |log: &v1::PartitionInspection| {
                log.open_transactions.first().map(|open| (open.producer, open.first_offset))
            };
            if first(&log) != first(&partition.log) {
                partition.log =
                    v1::PartitionInspection { readable: std::mem::take(&mut partition.log.readable), ..log };
            } else if complete.as_ref().is_some_and(|open| {
                !open.iter().any(|one| producer_id(one) == partition.holder() && partition.is_in(one))
            }) {
                hanging.extend(partition.holder().map(|producer_id| (log.topic, log.partition, producer_id)));
            }
        }
    }

    /// A follower that refuses to truncate is out of sync, so only topics with such replicas are asked about.
    async fn objections(&mut self) {
        let is_short = |one: &&Partition| one.placement.isr.len() < one.placement.replicas.len();
        let mut topics: Vec<String> =
            self.evidence.partitions.iter().filter(is_short).map(|one| one.topic.clone()).collect();
        topics.dedup();
        if topics.is_empty() {
            return;
        }
        let admin = self.cluster.admin();
        let described = Box::pin(admin.describe_recoveries(topics));
        let recoveries =
            self.optional("Followers that refuse to truncate", described).await.unwrap_or_default();
        let contested = recoveries.into_iter().filter(|one| one.state == "contested");
        self.evidence.contested =
            contested.map(|one| ((one.topic, one.partition.get()), one.lost_offsets)).collect();
    }

    async fn finish(mut self, request: DescribeActivityRequest) -> Evidence {
        // The partitions were inspected before this, so the time that slow nodes take must not count as waiting time of their records.
        let now_ms = self.cluster.now().get();
        self.objections().await;
        Box::pin(self.ask_brokers(request)).await;
        let in_service = self.cluster.brokers().into_iter().filter(|broker| !broker.fenced);
        Evidence {
            now_ms,
            brokers_in_service: in_service.map(|broker| broker.id.get()).collect(),
            ..self.evidence
        }
    }

    /// Each with its broker's id, or -1.
    fn responses<T>(&mut self, what: &str, nodes: Vec<NodeResult<T>>) -> Vec<(i32, T)> {
        let mut responses = Vec::new();
        for node in nodes {
            match node.result {
                Ok(response) => responses.push((node.broker.map_or(-1, |id| id.get()), response)),
                Err(error) => {
                    self.evidence
                        .silent_brokers
                        .extend(node.broker.filter(|_| error.is_retriable()).map(|id| id.get()));
                    self.gap(what, &reason(&error));
                }
            }
        }
        responses
    }

    fn optional<T>(
        &mut self,
        what: &str,
        call: impl Future<Output = Result<T, Error>>,
    ) -> impl Future<Output = Option<T>> {
        let call = within(call);
        async move { self.or_gap(what, call.await) }
    }

    fn or_gap<T>(&mut self, what: &str, result: Result<T, String>) -> Option<T> {
        result.map_err(|why| self.gap(what, &why)).ok()
    }

    fn gap(&mut self, what: &str, why: &str) {
        let gap = format!("{what} could not be checked: {}.", why.trim_end_matches('.'));
        if !self.evidence.gaps.contains(&gap) {
            self.evidence.gaps.push(gap);
        }
    }
}

/// The open transactions, if their list is known to be complete. Each coordinator lists only the shards that it holds when it is asked.
async fn every_open_transaction(cluster: &Cluster) -> Option<Vec<v1::TransactionInspection>> {
    let inspector = cluster.inspector();
    let leases = async || {
        let mut shards = inspector.shards().await.ok()?.shards;
        shards.retain(|shard| shard.r#type() == v1::CoordinatorType::Transaction);
        shards.iter().all(|shard| !shard.owner.is_empty() && shard.successor.is_empty()).then_some(shards)
    };
    if !sees_every_transaction(cluster).await {
        return None;
    }
    let before = leases().await?;
    // An owner may not have heard of its lease yet. One that responds for an id of the shard has.
    let (count, mut served) = (i32::try_from(before.len()).ok()?, BTreeSet::new());
    for id in (0_u64..).map(|number| format!("probe-{number}")) {
        if served.len() == before.len() {
            break;
        }
        if served.insert(shard_of(&id, count)?) {
            inspector.transaction(&id).await.ok()?;
        }
    }
    let open = inspector.open_transactions().await.ok()?;
    (leases().await? == before).then_some(open)
}

/// Whether no ACL hides a transactional id from the caller.
async fn sees_every_transaction(cluster: &Cluster) -> bool {
    let admin = cluster.admin();
    let request = v1::ExplainAccessRequest {
        operation: v1::AclOperation::Describe.into(),
        resource_type: v1::AclResourceType::TransactionalId.into(),
        name: "*".to_owned(),
        ..Default::default()
    };
    match admin.explain_access(request).await {
        Ok(access) if !access.enforced => true,
        Ok(access) => access.allowed && !may_be_denied_an_id(cluster).await,
        Err(error) => error.code() == Some(ErrorCode::SecurityDisabled),
    }
}

/// Whether rules about single transactional ids could hide one from a caller who may describe the others.
async fn may_be_denied_an_id(cluster: &Cluster) -> bool {
    let filter =
        v1::AclFilter { resource_type: v1::AclResourceType::TransactionalId.into(), ..Default::default() };
    let Ok(rules) = cluster.admin().describe_acls(filter).await else { return true };
    for name in rules.into_iter().map(|rule| rule.name).collect::<BTreeSet<_>>() {
        let request = v1::ExplainAccessRequest {
            operation: v1::AclOperation::Describe.into(),
            resource_type: v1::AclResourceType::TransactionalId.into(),
            name,
            ..Default::default()
        };
        if !cluster.admin().explain_access(request).await.is_ok_and(|access| access.allowed) {
            return true;
        }
    }
    false
}

/// The result of a call, or the reason for a gap.
fn within<T>(call: impl Future<Output = Result<T, Error>>) -> impl Future<Output = Result<T, String>> {
    // Boxed at once: each future around it would hold it twice more, until it overflows a worker's stack.
    let call = Box::pin(call);
    async move {
        tokio::time::timeout(TIMEOUT, call).await.map_err(|_| silence())?.map_err(|error| reason(&error))
    }
}

fn reason(error: &Error) -> String {
    match error.code() {
        Some(ErrorCode::ClusterAuthorizationFailed) => NEEDS_CLUSTER.to_owned(),
        _ => one_line(error),
    }
}

fn is_unknown_topic(code: Option<ErrorCode>) -> bool {
    code == Some(ErrorCode::UnknownTopicOrPartition)
}

fn silence() -> String {
    format!("no response within {}", words::span(TIMEOUT.as_secs().cast_signed() * 1000))
}
