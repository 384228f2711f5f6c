//! The facts that an explanation is made from: plain data, as the nodes gave it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_client::{
    diagnosis_v1::{RefusedRequests, TopicReader},
    jobs_v1,
    mirror_v1::MirrorStatus,
    storage_v1::PartitionTiering,
    v1,
};

use crate::explain::addresses::Address;

/// The group or transactional id that is asked about, as its coordinator knows it.
#[derive(Clone, Debug)]
pub(crate) enum Subject<T> {
    Found(T),
    Missing,
    /// No coordinator responded, for this reason.
    Unavailable(String),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    pub(crate) inspection: v1::GroupInspection,
    /// With the members' assignments; `None` if they could not be had.
    pub(crate) description: Option<v1::DescribeGroupResponse>,
}

/// A work queue, as its owner describes it.
#[derive(Clone, Debug)]
pub(crate) struct Queue {
    pub(crate) policy: jobs_v1::Policy,
    pub(crate) status: Result<jobs_v1::QueueStatus, v1::Error>,
    /// The oldest jobs of each state.
    pub(crate) sample: Vec<jobs_v1::JobDescription>,
    /// By how many the ready jobs grew, and in what time. Measured only for an old backlog.
    pub(crate) trend: Option<(i64, Duration)>,
}

/// A partition that the subject uses.
#[derive(Clone, Debug, Default)]
pub(crate) struct Partition {
    pub(crate) topic: String,
    pub(crate) placement: v1::Partition,
    /// From its leader, with the records that the group has yet to read.
    pub(crate) log: v1::PartitionInspection,
    /// The records up to the high watermark that the group has yet to read. Counted only while a transaction is open.
    pub(crate) uncommitted: Option<v1::ReadableRecords>,
    /// Whether its high watermark stayed below the end of its log, without moving, for several seconds.
    pub(crate) is_stalled: bool,
    /// `None` unless its topic is tiered.
    pub(crate) tiering: Option<PartitionTiering>,
}

/// The facts around a subject.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    /// By the clock of whoever asks.
    pub(crate) now_ms: i64,
    /// By topic and index.
    pub(crate) partitions: Vec<Partition>,
    /// By topic and index: the committed offsets that a follower has, its leader lacks, and it refuses to truncate.
    pub(crate) contested: BTreeMap<(String, i32), i64>,
    pub(crate) missing_topics: Vec<String>,
    /// The topics that can be restored, most recently deleted first. Asked for only if a queue's topic is missing.
    pub(crate) deleted_topics: Vec<v1::list_deleted_topics_response::Topic>,
    pub(crate) brokers_in_service: BTreeSet<i32>,
    /// As the coordinators list them, by producer id. Asked for only if a transaction is in the way.
    pub(crate) open_transactions: BTreeMap<i64, v1::TransactionInspection>,
    /// Why the open transactions could not be listed, if a coordinator did not respond.
    pub(crate) transactions_unavailable: Option<String>,
    /// The partitions that blocking transactions write to, except those in `partitions` and `state_partition`.
    pub(crate) other_partitions: Vec<Partition>,
    /// By topic, index and producer id: transactions that were open in a partition both before and after every coordinator said that
    /// they were not.
    pub(crate) hanging: BTreeSet<(String, i32, i64)>,
    /// The groups that read the partitions, or have offsets in the transaction. Asked for only if a transaction is in the way.
    pub(crate) groups: Vec<v1::GroupInspection>,
    /// Each with its broker.
    pub(crate) throttles: Vec<(i32, v1::Throttle)>,
    pub(crate) denials: Vec<v1::Denial>,
    /// The partition of an internal topic that stores the state of the group or the transactional id.
    pub(crate) state_partition: Option<Partition>,
    /// Everything that the health check reports, whether it concerns the subject or not.
    pub(crate) health: Vec<v1::HealthCause>,
    pub(crate) is_health_unknown: bool,
    /// The mirrors of the subject's topics, each with only those topics.
    pub(crate) mirrors: Vec<MirrorStatus>,
    /// Each with its broker.
    pub(crate) refusals: Vec<(i32, RefusedRequests)>,
    pub(crate) readers: Vec<TopicReader>,
    pub(crate) share_read_committed: Option<bool>,
    pub(crate) addresses: Vec<Address>,
    /// The brokers in service that did not respond to the caller.
    pub(crate) silent_brokers: BTreeSet<i32>,
    pub(crate) gaps: Vec<String>,
}

impl Group {
    pub(crate) fn members(&self) -> &[v1::describe_group_response::Member] {
        self.description.as_ref().map_or(&[], |description| &description.members)
    }

    /// The topics that its members read; if that is not known, those that it has offsets in.
    pub(crate) fn topics(&self) -> BTreeSet<&str> {
        let assigned = self.members().iter().flat_map(|member| &member.assigned).map(|of| &*of.topic);
        // A pattern stands among the subscribed topics.
        let subscribed = self.members().iter().flat_map(|member| &member.subscribed).map(String::as_str);
        let read: BTreeSet<&str> =
            assigned.chain(subscribed.filter(|name| semel_model::TopicName::new(name).is_ok())).collect();
        if !read.is_empty() {
            return read;
        }
        let pending = self.inspection.pending_offsets.iter().map(|offset| &*offset.topic);
        self.inspection.positions.iter().map(|position| &*position.topic).chain(pending).collect()
    }

    pub(crate) fn position(&self, topic: &str, partition: i32) -> Option<&v1::group_inspection::Position> {
        position(&self.inspection, topic, partition)
    }
}

impl Queue {
    /// One that no broker described, for this reason.
    pub(crate) fn unreachable(why: String) -> Self {
        let status = Err(v1::Error::new(v1::ErrorCode::RequestTimedOut, why));
        Self { policy: jobs_v1::Policy::default(), status, sample: Vec::new(), trend: None }
    }

    /// Whether no job is running, and no worker has called for this long.
    pub(crate) fn lacks_workers(&self, long: Duration) -> bool {
        self.status.as_ref().is_ok_and(|status| {
            status.running == 0 && Duration::from_millis(status.idle_ms.unsigned_abs()) >= long
        })
    }
}

pub(crate) fn position<'a>(
    group: &'a v1::GroupInspection,
    topic: &str,
    partition: i32,
) -> Option<&'a v1::group_inspection::Position> {
    let at = group.positions.binary_search_by(|one| (&*one.topic, one.partition).cmp(&(topic, partition)));
    group.positions.get(at.ok()?)
}

impl Partition {
    pub(crate) const fn index(&self) -> i32 {
        self.placement.partition
    }

    pub(crate) fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index())
    }

    pub(crate) fn query(&self, count_from: Vec<i64>) -> v1::PartitionQuery {
        v1::PartitionQuery { topic: self.topic.clone(), partition: self.index(), count_from }
    }

    /// A leader requires no more in-sync replicas than the partition has replicas, without those that a reassignment adds.
    pub(crate) fn min_isr(&self) -> usize {
        let factor = self.placement.replicas.len().saturating_sub(self.placement.adding_replicas.len());
        usize::try_from(self.log.min_insync_replicas).unwrap_or(0).min(factor)
    }

    /// Its offsets, if its leader has told them.
    pub(crate) fn offsets(&self) -> Option<&v1::PartitionInspection> {
        self.log.error.is_none().then_some(&self.log)
    }

    /// Whether an open transaction keeps its last stable offset below its high watermark.
    pub(crate) fn is_held(&self) -> bool {
        self.offsets().is_some_and(|log| log.last_stable_offset < log.high_watermark)
    }

    /// Whether its leader must read this offset from the object store.
    pub(crate) fn is_remote(&self, offset: i64) -> bool {
        self.tiering.is_some_and(|tiered| {
            (tiered.start_offset..tiered.end_offset).contains(&offset)
                && tiered.local_start_offset.is_none_or(|local| offset < local)
        })
    }

    /// The producer whose transaction holds it, if the caller may know.
    pub(crate) fn holder(&self) -> Option<i64> {
        Some(self.log.open_transactions.first()?.producer?.producer_id)
    }

    pub(crate) fn is_in(&self, transaction: &v1::TransactionInspection) -> bool {
        let mut partitions = transaction.transaction.iter().flat_map(|transaction| &transaction.partitions);
        partitions.any(|one| one.partition == self.index() && one.topic == self.topic)
    }
}

impl Evidence {
    /// Every partition that the subject depends on.
    pub(crate) fn needed_partitions(&self) -> impl Iterator<Item = &Partition> {
        self.state_partition.iter().chain(&self.partitions)
    }

    pub(crate) fn partition(&self, topic: &str, index: i32) -> Option<&Partition> {
        let at = self.partitions.binary_search_by(|one| (&*one.topic, one.index()).cmp(&(topic, index)));
        self.partitions.get(at.ok()?)
    }

    /// The transaction that holds a partition, as its coordinator lists it.
    pub(crate) fn transaction_of(&self, partition: &Partition) -> Option<&v1::TransactionInspection> {
        self.open_transactions.get(&partition.holder()?).filter(|open| partition.is_in(open))
    }
}

pub(crate) fn producer_id(transaction: &v1::TransactionInspection) -> Option<i64> {
    Some(transaction.transaction.as_ref()?.producer?.producer_id)
}
