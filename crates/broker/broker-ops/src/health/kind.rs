//! The kinds of ill health, each with its stable name, severity and remedy.

use semel_proto::v1::HealthSeverity;

/// A kind of cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kind {
    pub(crate) name: &'static str,
    pub(crate) severity: HealthSeverity,
    pub(crate) remedy: &'static str,
}

macro_rules! kinds {
    ($($constant:ident = $name:literal, $severity:ident, $remedy:literal;)*) => {
        $(pub(super) const $constant: Kind = Kind { name: $name, severity: HealthSeverity::$severity, remedy: $remedy };)*
        pub(super) const ALL: &[Kind] = &[$($constant),*];
    };
}

kinds! {
    NO_QUORUM = "no_quorum", Critical,
        "start a majority of the voters and let them reach each other; if their disks are lost, see docs/how-to/recovery.md";
    QUORUM_STALLED = "quorum_stalled", Critical,
        "check the controllers' disks and the network between them: semel cluster quorum";
    CONTROLLER_UNREACHABLE = "controller_unreachable", Warning,
        "start it, or check its log, disk and network; if it is permanently lost: semel cluster remove-controller ID";
    CONTROLLER_REFILLING = "controller_refilling", Warning,
        "keep the other voters running until it has caught up";
    CONTROLLER_OUT_OF_SYNC = "controller_out_of_sync", Warning,
        "check its log, and the network between it and the leader";
    BROKER_FENCED = "broker_fenced", Warning,
        "start it, or check its log; if it is permanently lost, see whether its replicas are being replaced: semel auto-reassign status, or else: semel cluster drain ID; then: semel cluster unregister ID";
    RETENTION_PAUSED = "retention_paused", Warning,
        "start the broker with all its log directories; if it or one of them is permanently lost, stop it and run: semel cluster unregister ID --force";
    CLEANUP_POLICY_UNKNOWN = "cleanup_policy_unknown", Warning,
        "choose each topic's policy: semel topic alter TOPIC --set cleanup.policy=delete, or =compact; to keep everything, use delete with retention.ms=-1";
    BROKER_UNREACHABLE = "broker_unreachable", Critical,
        "restart it if it hangs; otherwise check the network, and its log for a stalled disk or too many open files";
    NODE_ISOLATED = "node_isolated", Warning,
        "repair the network between the two nodes, or restart the one that hangs; the isolation then ends by itself";
    LINK_BROKEN = "link_broken", Critical,
        "repair the network between the two nodes; or start another coordinator of that kind, or another broker, that can take over";
    METADATA_REFUSED = "metadata_refused", Critical,
        "stop the controllers, and recover them from the newest copy of the metadata as in docs/how-to/recovery.md; if the broker cannot read the metadata, upgrade it";
    METADATA_STALE = "metadata_stale", Critical,
        "wait while it opens many logs; otherwise check its disks and its network to the controllers, or restart it";
    PARTITIONS_NOT_SERVED = "partitions_not_served", Critical,
        "the broker's log has the error; if it lasts, restart the broker so that other replicas become leaders";
    PARTITIONS_STALLED = "partitions_stalled", Critical,
        "check the disks and the network of the brokers that it waits for; restart one that hangs, with SIGKILL if necessary";
    CLIENTS_REFUSED = "clients_refused", Critical,
        "raise the limit, or find the client that uses up the connections, producers or keys; for a topic that cannot be created, start more brokers, or lower its replication factor in the brokers' files and restart them";
    SCHEMA_REGISTRY_UNAVAILABLE = "schema_registry_unavailable", Critical,
        "start the schema registry, or check this broker's semel.schema.registry settings and its network to the registry; producers retry automatically";
    PARTITIONS_OFFLINE = "partitions_offline", Critical,
        "bring back a broker that was in the ISR; see what each replica has: semel topic elect-leaders --unclean --dry-run";
    PARTITIONS_RECOVERING = "partitions_recovering", Critical,
        "start the brokers that are down, or wait for semel.unclean.recovery.timeout.ms";
    ELECTION_NEEDED = "election_needed", Critical,
        "bring back a replica that has the records; or preview the data loss with --dry-run and accept it: semel topic elect-leaders TOPIC --unclean";
    TRUNCATION_REFUSED = "truncation_refused", Critical,
        "preview the data loss with --dry-run, and let the followers set those records aside: semel topic elect-leaders TOPIC --unclean";
    PARTITIONS_UNDER_MIN_ISR = "partitions_under_min_isr", Critical,
        "bring back the brokers that left the ISR: semel topic describe TOPIC";
    PARTITIONS_UNDER_REPLICATED = "partitions_under_replicated", Warning,
        "bring back the brokers that left the ISR, or wait until they have caught up: semel topic describe TOPIC";
    TOPICS_UNREPLICATED = "topics_unreplicated", Warning,
        "add replicas: semel topic alter TOPIC -r 3, or confirm that one is enough with -r 1; topics that grow by themselves are in: semel auto-reassign status";
    REPLICAS_OFFLINE = "replicas_offline", Warning,
        "the broker's log says why; repair its disk, or move the replicas: semel topic reassign";
    REPLICATION_FAILING = "replication_failing", Warning,
        "fix the reported error, on this broker or on the leader; the follower retries automatically";
    REASSIGNMENT_STALLED = "reassignment_stalled", Warning,
        "raise the throttle, or let this broker reach the leader; to cancel the reassignment: semel topic reassign TOPIC --partition N --cancel";
    DISK_FAILED = "disk_failed", Critical,
        "repair or replace the disk, then restart the broker";
    DISK_FULL = "disk_full", Critical,
        "grow the volume, delete records, or shorten retention; no restart is needed";
    DISK_NEARLY_FULL = "disk_nearly_full", Warning,
        "grow the volume, add brokers, or shorten retention";
    DISK_STALLED = "disk_stalled", Critical,
        "repair the device; until then, stop the broker, and lower min.insync.replicas where too few other replicas are in sync";
    DISK_SLOW = "disk_slow", Warning,
        "check the device, its I/O limits, and what else uses it";
    LOGS_DAMAGED = "logs_damaged", Critical,
        "the broker's log names the offsets; check the disk, and see \"A log is damaged\" in docs/how-to/recovery.md";
    LOGS_SET_ASIDE = "logs_set_aside", Critical,
        "restore the metadata, or delete the *-stray directories if they are not needed; see docs/how-to/recovery.md";
    SHARDS_WITHOUT_OWNER = "shards_without_owner", Critical,
        "start a coordinator of that kind, and check that it reaches the controllers";
    COORDINATOR_UNREACHABLE = "coordinator_unreachable", Critical,
        "restart it if it hangs; otherwise let the brokers reach its grpc.advertised address, or replace it with another coordinator";
    SHARDS_NOT_SERVED = "shards_not_served", Critical,
        "the coordinator retries automatically; repair the shard's partition, or let it reach the leader; if no copy is intact, see SemelShardsNotServed in docs/how-to/runbooks.md";
    TRANSACTION_OPEN_TOO_LONG = "transaction_open_too_long", Warning,
        "let its producer finish, or end it: semel txn abort ID; if it has no transactional id: semel txn find-hanging";
    DEAD_LETTERS_WAIT = "dead_letters_wait", Warning,
        "create the dead-letter topic, fix its settings, grant the missing permission, or bring back its leader; see docs/how-to/share-groups.md";
    QUEUE_NOT_SERVED = "queue_not_served", Warning,
        "fix the reported error; the broker retries automatically; for details: semel explain queue NAME";
    QUEUE_FULL = "queue_full", Warning,
        "redrive or discard its dead jobs, fix what makes its jobs fail, or raise its limit; for details: semel explain queue NAME";
    QUEUE_RECORDS_LOST = "queue_records_lost", Warning,
        "restore a deleted topic, or else produce the lost records again and raise the topics' retention or add workers; this is reported for 24 hours; for details: semel explain queue NAME";
    QUEUE_BACKLOG_FILLS_DISK = "queue_backlog_fills_disk", Critical,
        "run the queue's workers or grow the volume; to drop the backlog, delete the queue and create it again with --from latest";
    RETENTION_HELD = "retention_held", Warning,
        "let the reader catch up; if it is no longer used: semel group delete GROUP, or semel queue delete QUEUE";
    RETENTION_HOLD_GIVEN_UP = "retention_hold_given_up", Warning,
        "grow the volume; to let the group go on without those records: semel group reset-offsets GROUP --topic TOPIC --to earliest";
    MIRROR_STOPPED = "mirror_stopped", Warning,
        "to compare the topics again: semel mirror resume NAME; to discard a copy and copy it again: semel topic delete TOPIC";
    MIRROR_FAILING = "mirror_failing", Warning,
        "fix the reported error; the mirror retries automatically; for details: semel mirror describe NAME";
    MIRROR_SOURCE_WRITTEN = "mirror_source_written", Critical,
        "move the producer that still writes to the source, and produce its records again here; then clear the alarm: semel mirror delete NAME";
    OBJECT_STORE_FAILING = "object_store_failing", Warning,
        "check the store, the network and the credentials; the broker retries automatically; see docs/reference/object-stores.md";
    OBJECT_STORE_SLOW = "object_store_slow", Warning,
        "check the store's load and request limits, and the network between it and the broker";
    OBJECT_STORE_MISMATCH = "object_store_mismatch", Critical,
        "restart the brokers that differ with the same semel.object.store.url, and mount a file:// directory on all of them; see \"Claims\" in docs/reference/object-stores.md";
    OBJECT_STORE_CONFLICT = "object_store_conflict", Critical,
        "stop the copy of this cluster, or move it to a copy of the bucket; see \"Claims\" in docs/reference/object-stores.md";
    TIERED_UPLOAD_FAILING = "tiered_upload_failing", Warning,
        "fix the reported error; the broker retries automatically, and keeps records on its disk until they are uploaded";
    TIERED_UPLOAD_BLOCKED = "tiered_upload_blocked", Warning,
        "let the transaction's producer finish, or end it: semel txn abort ID; if it has no transactional id: semel txn find-hanging";
    TIERED_READ_FAILING = "tiered_read_failing", Critical,
        "restore access to the store, or put back the missing or damaged object; consumers retry automatically";
    BACKUP_FAILING = "backup_failing", Warning,
        "fix the reported error; the backup retries automatically; to see the newest cut: semel backup list --from URL";
    LISTENER_OPEN = "listener_open", Warning,
        "see \"Open listeners\" in docs/how-to/security.md";
    CERTIFICATE_EXPIRED = "certificate_expired", Critical,
        "replace the file; no restart is needed";
    CERTIFICATE_EXPIRING = "certificate_expiring", Warning,
        "renew it and replace the file; no restart is needed";
    CERTIFICATE_UNUSABLE = "certificate_unusable", Warning,
        "put a matching tls.crt, tls.key and ca.crt there before the node restarts";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_every_kind_with_its_severity_and_an_alert_that_exists() {
        let manual = include_str!("../../../../../docs/reference/health.md");
        let rules = include_str!("../../../../../helm/semel/alerts.yaml");
        for kind in ALL {
            let severity = if kind.severity == HealthSeverity::Critical { "critical" } else { "warning" };
            let start = format!("| `{}` | {severity} |", kind.name);
            let row = manual.lines().find(|line| line.starts_with(&start)).expect(&start);
            let alert = row.trim_end_matches('|').rsplit('|').next().unwrap().trim().trim_matches('`');
            let rule = rules.split("- alert: ").find(|rule| rule.lines().next() == Some(alert)).expect(row);
            assert!(!rule.contains("semel_health_causes") || rule.contains(kind.name), "{row}");
        }
    }
}
