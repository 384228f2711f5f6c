//! What a controller shows of itself.

use semel_control::node::{Leadership, Status};
use semel_metadata::ClusterImage;
use semel_runtime::metrics::{Histogram, IntCounter, IntGauge, LATENCY_BUCKETS, Registry};

#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) is_leader: IntGauge,
    pub(crate) epoch: IntGauge,
    pub(crate) committed: IntGauge,
    pub(crate) applied: IntGauge,
    pub(crate) first: IntGauge,
    pub(crate) in_flight: IntGauge,
    pub(crate) watchers: IntGauge,
    pub(crate) watchers_cut: IntCounter,
    pub(crate) leader_changes: IntCounter,
    pub(crate) changes: IntCounter,
    pub(crate) refused: IntCounter,
    pub(crate) syncs: IntCounter,
    pub(crate) sync_seconds: Histogram,
    pub(crate) messages_sent: IntCounter,
    pub(crate) messages_dropped: IntCounter,
    pub(crate) disk_full: IntGauge,
    leaderless: IntGauge,
    absent: IntGauge,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let gauge = |name: &str, help: &str| registry.gauge(&format!("controller_{name}"), help);
        let counter = |name: &str, help: &str| registry.counter(&format!("controller_{name}"), help);
        Self {
            is_leader: gauge(
                "is_leader",
                "1 while this controller is the leader and accepts requests, else 0",
            ),
            epoch: gauge("epoch", "The controller epoch (Raft term) this controller is in"),
            committed: gauge("committed_index", "The last metadata index known to be committed"),
            applied: gauge("applied_index", "The last metadata index applied"),
            first: gauge("first_index", "The first metadata index that is kept in the log"),
            in_flight: gauge("changes_in_flight", "Changes proposed to the Raft log and not yet committed"),
            disk_full: gauge(
                "disk_full",
                "1 while this controller's disk is full and it is using its reserved space, else 0",
            ),
            watchers: gauge("watchers", "Nodes that watch the metadata"),
            watchers_cut: counter(
                "watchers_cut_total",
                "Metadata watchers that were disconnected for falling behind",
            ),
            leader_changes: counter("leader_changes_total", "Leader changes seen by this controller"),
            changes: counter("changes_total", "Metadata changes applied"),
            refused: counter("refused_requests_total", "Requests answered with an error"),
            syncs: counter("log_syncs_total", "Syncs of the Raft log to disk"),
            sync_seconds: registry.histogram(
                "controller_log_sync_seconds",
                "Time to sync the Raft log to disk",
                LATENCY_BUCKETS,
            ),
            messages_sent: counter("raft_messages_sent_total", "Raft messages sent"),
            messages_dropped: counter(
                "raft_messages_dropped_total",
                "Raft messages that could not be delivered to a peer",
            ),
            leaderless: gauge(
                "partitions_without_leader",
                "Offline partitions, which have no leader; reported by the active controller, else 0",
            ),
            absent: gauge(
                "brokers_absent",
                "Registered brokers that are fenced; reported by the active controller, else 0",
            ),
        }
    }

    pub(crate) fn show(&self, status: &Status) {
        let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        self.show_leadership(&status.leadership);
        self.committed.set(signed(status.committed.0));
        self.applied.set(signed(status.applied.0));
        self.first.set(signed(status.first.0));
        self.in_flight.set(signed(status.in_flight as u64));
    }

    /// What no broker can tell, since it isn't there. `image` of the leader; `None` from the others: theirs may be old.
    pub(crate) fn show_absent(&self, image: Option<&ClusterImage>) {
        let leaderless = image.map_or(0, ClusterImage::leaderless_count);
        let absent = image.map_or(0, |image| image.brokers().filter(|broker| !broker.is_alive()).count());
        self.leaderless.set(i64::try_from(leaderless).unwrap_or(i64::MAX));
        self.absent.set(i64::try_from(absent).unwrap_or(i64::MAX));
    }

    fn show_leadership(&self, leadership: &Leadership) {
        self.is_leader.set(i64::from(leadership.is_active));
        self.epoch.set(i64::from(leadership.controller_epoch.0));
    }
}

#[cfg(test)]
mod tests {
    use semel_metadata::{PartitionState, Record, testing};
    use semel_model::{BrokerId, MetadataIndex, TopicId};

    use super::*;

    #[test]
    fn what_is_missing_is_counted_by_the_leader() {
        let topic = TopicId::from_bytes([7; 16]);
        let registered = testing::registration(BrokerId(1), "localhost", 9092, "localhost:9190");
        let partition = |index, leader| {
            Record::PartitionState(PartitionState {
                leader,
                ..testing::new_partition(topic, index, &[BrokerId(1)])
            })
        };
        let records = [
            Record::RegisterBroker(registered),
            testing::topic_created("t", topic),
            partition(0, Some(BrokerId(1))),
            partition(1, None),
        ];
        let mut image = ClusterImage::new();
        for (index, record) in (1..).zip(&records) {
            image.apply(MetadataIndex(index), record);
        }
        let metrics = Metrics::new(&Registry::new());
        let shown = || (metrics.leaderless.get(), metrics.absent.get());
        metrics.show_absent(Some(&image));
        assert_eq!(shown(), (1, 1));
        metrics.show_absent(None);
        assert_eq!(shown(), (0, 0));
    }
}
