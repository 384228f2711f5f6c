# Prometheus alert rules. `page`: data or availability is at risk now. `ticket`: it will be, if nobody looks.
groups:
  - name: semel
    rules:
      - alert: SemelPartitionsRefuseWrites
        expr: sum by (namespace) (semel_partitions_under_min_isr) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: '{{ $value }} partitions refuse acks=all: too few replicas are in sync'
          description: 'Brokers are down or cannot keep up. For details: semel cluster brokers; semel topic describe.'
          runbook: docs/how-to/runbooks.md#semelpartitionsrefusewrites
      - alert: SemelPartitionsWithoutLeader
        expr: sum by (namespace) (semel_controller_partitions_without_leader) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: '{{ $value }} partitions are offline: they have no leader'
          description: 'Every replica that has all records is down. See which brokers: semel cluster brokers; semel topic describe.'
          runbook: docs/how-to/runbooks.md#semelpartitionswithoutleader
      - alert: SemelBrokerMissing
        expr: sum by (namespace) (semel_controller_brokers_absent) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} brokers have been missing for 5 minutes'
          description: 'For details: semel cluster brokers. To remove a broker permanently: semel cluster drain, then unregister.'
          runbook: docs/how-to/runbooks.md#semelbrokermissing
      - alert: SemelPartitionsUnderReplicated
        expr: sum by (namespace) (semel_partitions_under_replicated) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} partitions have been under-replicated for 15 minutes'
          description: 'One more failure may stop writes. See which brokers lag: semel cluster brokers.'
          runbook: docs/how-to/runbooks.md#semelpartitionsunderreplicated
      - alert: SemelNoController
        expr: sum by (namespace) (semel_controller_is_leader) < 1 or absent(semel_controller_is_leader)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: There is no active controller
          description: 'Reads and writes continue, but failover and topic creation do not work. Start a majority of the controllers.'
          runbook: docs/how-to/runbooks.md#semelnocontroller
      - alert: SemelProcessDown
        expr: up{job=~".*semel.*"} == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} has not answered Prometheus for 5 minutes'
          description: 'The node is down or unreachable. Check its log.'
          runbook: docs/how-to/runbooks.md#semelprocessdown
      - alert: SemelLogDirectoryFailed
        expr: semel_log_directories_failed > 0
        labels: {severity: page}
        annotations:
          summary: 'A log directory of {{ $labels.instance }} has failed'
          description: 'Its replicas are offline until the disk is replaced and the broker restarted. See: semel cluster log-dirs.'
          runbook: docs/how-to/runbooks.md#semellogdirectoryfailed
      - alert: SemelLogsSetAside
        expr: semel_logs_set_aside > 0
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.instance }} has logs that are not in the metadata'
          description: 'The controllers may have lost topics. The logs are kept as *-stray in the log directories, and the broker''s log lists them.'
          runbook: docs/how-to/runbooks.md#semellogssetaside
      - alert: SemelLogsDamaged
        expr: semel_logs_damaged > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.instance }} has damaged logs that have not been repaired'
          description: 'Too few other replicas are in sync to copy them from. The node''s log lists the partitions and offsets. Check its disk.'
          runbook: docs/how-to/runbooks.md#semellogsdamaged
      - alert: SemelProducerStateFillsUp
        expr: semel_producer_state_entries / semel_producer_state_max_entries > 0.8
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} will soon refuse new producers'
          description: 'Find the clients that create a producer for each write, lower producer.id.expiration.ms, or raise semel.producer.state.max.entries.'
          runbook: docs/how-to/runbooks.md#semelproducerstatefillsup
      - alert: SemelIdempotencyKeysFillUp
        expr: semel_idempotency_disk_bytes / semel_idempotency_disk_max_bytes > 0.8
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} will soon refuse new idempotency keys'
          description: 'Raise semel.idempotency.disk.bytes, or shorten semel.idempotency.window.ms of the topics with the most keys.'
          runbook: docs/how-to/runbooks.md#semelidempotencykeysfillup
      - alert: SemelDiskFillsUp
        expr: semel_log_directory_usable_bytes / semel_log_directory_total_bytes < 0.15
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.directory }} of {{ $labels.instance }} has {{ $value | humanizePercentage }} left'
          description: 'Writes will be rejected when the disk is full. Grow the volume, add brokers, or shorten retention.'
          runbook: docs/how-to/runbooks.md#semeldiskfillsup
      - alert: SemelTransactionHangs
        expr: |
          max by (namespace, topic, partition) (semel_partition_high_watermark - semel_partition_last_stable_offset) > 0
            and max by (namespace, topic, partition) (changes(semel_partition_last_stable_offset[10m])) == 0
        for: 20m
        labels: {severity: page}
        annotations:
          summary: 'Consumers with read_committed are blocked on {{ $labels.topic }}-{{ $labels.partition }}'
          description: 'A transaction has been open for 20 minutes. For its owner and the remedy: semel explain topic.'
          runbook: docs/how-to/runbooks.md#semeltransactionhangs
      - alert: SemelShardsNotServed
        expr: |
          sum by (namespace, coordinator) (semel_coordinator_shards{phase="loading"}) > 0
            or max by (namespace) (semel_health_causes{cause="shards_not_served"}) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Shards of a coordinator have not been served for 2 minutes
          description: 'Their groups or transactions are blocked. For the cause: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelshardsnotserved
      - alert: SemelClientsAreRefused
        expr: |
          sum by (namespace) (rate(semel_kafka_connections_refused_total[5m])) > 1
            or max by (namespace) (semel_health_causes{cause="clients_refused"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Brokers are rejecting new clients
          description: 'A connection or producer limit has been reached. The brokers'' logs report which limit.'
          runbook: docs/how-to/runbooks.md#semelclientsarerefused
      # Causes that only the brokers' health check sees; docs/reference/health.md has the alert of each cause.
      - alert: SemelControllerImpaired
        expr: max by (namespace, cause) (semel_health_causes{cause=~"controller_unreachable|controller_refilling|controller_out_of_sync"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} controllers do not take part in the quorum: {{ $labels.cause }}'
          description: 'One more failure may cause the loss of the quorum. For details: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelcontrollerimpaired
      - alert: SemelMetadataStalled
        expr: max by (namespace, cause) (semel_health_causes{cause=~"quorum_stalled|metadata_stale"}) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'Metadata changes are not being committed or applied: {{ $labels.cause }}'
          description: 'Failover does not work. See which node: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelmetadatastalled
      - alert: SemelPartitionsNotServed
        expr: semel_health_causes{cause=~"partitions_not_served|partitions_stalled"} > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.instance }} leads partitions that cannot be written or read: {{ $labels.cause }}'
          description: 'For details: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelpartitionsnotserved
      - alert: SemelLinkBroken
        expr: max by (namespace) (semel_health_causes{cause="link_broken"}) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Two nodes cannot reach each other, and requests that need both fail
          description: 'For details: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semellinkbroken
      - alert: SemelNodeIsolated
        expr: max by (namespace) (semel_health_causes{cause="node_isolated"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} nodes have been isolated for 5 minutes because of a broken link'
          description: 'For details: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelnodeisolated
      - alert: SemelElectionNeeded
        expr: max by (namespace) (semel_health_causes{cause="election_needed"}) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'Partitions of {{ $value }} topics have no leader, because an election could lose acknowledged records'
          description: 'See what each replica has: semel topic elect-leaders --unclean --dry-run.'
          runbook: docs/how-to/runbooks.md#semelelectionneeded
      - alert: SemelTruncationRefused
        expr: max by (namespace) (semel_health_causes{cause="truncation_refused"}) > 0
        labels: {severity: page}
        annotations:
          summary: 'Leaders of {{ $value }} topics lack committed records that their followers have'
          description: 'The followers keep them, and stay out of sync. See how many: semel topic elect-leaders --unclean --dry-run.'
          runbook: docs/how-to/runbooks.md#semeltruncationrefused
      - alert: SemelRetentionPaused
        expr: max by (namespace) (semel_health_causes{cause="retention_paused"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: 'Retention and compaction wait for {{ $value }} brokers after a metadata recovery'
          description: 'The disks fill up meanwhile. See which brokers: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelretentionpaused
      - alert: SemelCleanupPolicyUnknown
        expr: max by (namespace) (semel_health_causes{cause="cleanup_policy_unknown"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: 'A metadata recovery has left topics without a cleanup.policy'
          description: 'They grow until you set one. See which topics: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelcleanuppolicyunknown
      - alert: SemelTopicsUnreplicated
        expr: max by (namespace) (semel_health_causes{cause="topics_unreplicated"}) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'Topics have one replica, and are lost with one disk'
          description: 'See which topics: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semeltopicsunreplicated
      - alert: SemelReplicationFails
        expr: max by (namespace, cause) (semel_health_causes{cause=~"replicas_offline|replication_failing|reassignment_stalled"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Replicas on running brokers have stopped replicating: {{ $labels.cause }}'
          description: 'For details: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelreplicationfails
      - alert: SemelMetadataRefused
        expr: semel_health_causes{cause="metadata_refused"} > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.instance }} does not follow the controllers'
          description: 'The controllers'' metadata is older than this node''s, or this node cannot decode it. For the cause: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelmetadatarefused
      - alert: SemelDiskFull
        expr: semel_health_causes{cause="disk_full"} > 0 or semel_controller_disk_full > 0
        labels: {severity: page}
        annotations:
          summary: 'A disk of {{ $labels.instance }} is full and refuses appends'
          description: 'Grow the volume, delete records, or shorten retention. See which partitions: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semeldiskfull
      - alert: SemelDiskStalled
        expr: semel_health_causes{cause="disk_stalled"} > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'A disk write or sync on {{ $labels.instance }} has stalled'
          description: 'Producers are blocked. Check the device; stop the broker to move its leaderships. See: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semeldiskstalled
      - alert: SemelDiskSlow
        expr: avg_over_time(semel_health_causes{cause="disk_slow"}[10m]) > 0.25
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Writes or syncs of {{ $labels.instance }} often take seconds'
          description: 'Check the device, its I/O limits, and what else uses it.'
          runbook: docs/how-to/runbooks.md#semeldiskslow
      - alert: SemelShardsWithoutOwner
        expr: max by (namespace) (semel_health_causes{cause=~"shards_without_owner|coordinator_unreachable"}) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Groups or transactions have no coordinator that responds
          description: 'Start a coordinator of that kind. For details: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelshardswithoutowner
      - alert: SemelTransactionOpenTooLong
        expr: sum by (namespace) (semel_health_causes{cause="transaction_open_too_long"}) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'Transactions have blocked read_committed consumers of {{ $value }} partitions for 5 minutes'
          description: 'For details and the remedy: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semeltransactionopentoolong
      - alert: SemelDeadLettersWait
        expr: |
          sum by (namespace, group) (semel_share_dead_letters_waiting) > 0
            and sum by (namespace, group) (increase(semel_share_dead_letter_failures_total[2m])) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Dead-letter records of share group {{ $labels.group }} cannot be written'
          description: 'Delivery stops when a partition reaches its limit of in-flight records. The brokers'' logs report the cause.'
          runbook: docs/how-to/runbooks.md#semeldeadletterswait
      - alert: SemelQueueNotServed
        expr: sum by (namespace) (semel_health_causes{cause="queue_not_served"}) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: '{{ $value }} work queues are not served: their workers get no jobs'
          description: 'For their names and the errors: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelqueuenotserved
      - alert: SemelQueueFull
        expr: sum by (namespace) (semel_health_causes{cause="queue_full"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} work queues are full, and take no new records'
          description: 'New records wait in their topics. For the names: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelqueuefull
      - alert: SemelRetentionHeld
        expr: max by (namespace) (semel_health_causes{cause="retention_held"}) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'Retention waits for a queue or a group that is far behind'
          description: 'Its topics grow meanwhile. See which reader: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelretentionheld
      - alert: SemelHoldsFillDisk
        expr: max by (namespace, cause) (semel_health_causes{cause=~"queue_backlog_fills_disk|retention_hold_given_up"}) > 0
        labels: {severity: page}
        annotations:
          summary: 'A disk has no space for the records that readers have not read: {{ $labels.cause }}'
          description: 'Their topics refuse writes, or a group has lost records. For the names: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelholdsfilldisk
      - alert: SemelQueueRecordsLost
        expr: sum by (namespace) (semel_health_causes{cause="queue_records_lost"}) > 0
        labels: {severity: page}
        annotations:
          summary: '{{ $value }} work queues have lost records in the last 24 hours'
          description: 'The records were deleted before they became jobs. For the names: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelqueuerecordslost
      - alert: SemelQueueHasDeadJobs
        expr: max by (namespace, queue) (semel_queue_jobs{state="dead"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Queue {{ $labels.queue }} has {{ $value }} dead jobs'
          description: 'They stay until they are redriven or discarded. For their errors: semel explain queue.'
          runbook: docs/how-to/runbooks.md#semelqueuehasdeadjobs
      - alert: SemelQueueJobsWait
        expr: max by (namespace, queue) (semel_queue_oldest_ready_seconds) > 900
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'A job of queue {{ $labels.queue }} has waited for a worker for over 15 minutes'
          description: 'Workers are down or too few. For the cause: semel explain queue.'
          runbook: docs/how-to/runbooks.md#semelqueuejobswait
      - alert: SemelCertificateNeedsRenewal
        expr: max by (namespace, cause) (semel_health_causes{cause=~"certificate_expiring|certificate_unusable"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Certificates expire within 7 days, or their files cannot be loaded: {{ $labels.cause }}'
          description: 'Replace the files; no restart is needed. For details: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelcertificateneedsrenewal
      - alert: SemelCertificateExpired
        expr: semel_health_causes{cause="certificate_expired"} > 0
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.instance }} sees an expired certificate: new TLS connections fail'
          description: 'Replace the files; no restart is needed. The node''s log lists them.'
          runbook: docs/how-to/runbooks.md#semelcertificateexpired
      - alert: SemelListenerOpen
        expr: max by (namespace) (semel_health_causes{cause="listener_open"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: A listener accepts clients without a login
          description: 'Secure it, or list it in semel.open.listeners. For details: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semellisteneropen
      - alert: SemelLoginsFail
        expr: sum by (namespace, listener) (rate(semel_kafka_logins_total{result!="accepted"}[5m])) > 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'More than one login a second fails at the listener {{ $labels.listener }}'
          description: 'Search the brokers'' logs for login_failed to find the address and the reason.'
          runbook: docs/how-to/runbooks.md#semelloginsfail
      - alert: SemelRequestsAreDenied
        expr: sum by (namespace) (rate(semel_acl_denials_total{enforced="true"}[5m])) > 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: ACLs deny more than one request a second
          description: 'Search the logs for "denied" to find the user and the operation. For the cause: semel acl explain.'
          runbook: docs/how-to/runbooks.md#semelrequestsaredenied
      - alert: SemelIssuerKeysMissing
        expr: semel_oauthbearer_jwks_keys == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.instance }} has no keys to verify tokens: all OAUTHBEARER logins fail'
          description: 'Its log says why it cannot fetch the issuer''s keys.'
          runbook: docs/how-to/runbooks.md#semelissuerkeysmissing
      # The registry of `semel dev`, which is also a broker, does not read its topic before the first request.
      - alert: SemelRegistryOutOfSync
        expr: semel_registry_in_sync == 0 unless (semel_registry_schemas == 0 and on (namespace, instance) semel_partitions_led)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: 'The schema registry {{ $labels.instance }} cannot read its topic'
          description: 'It serves only the ids that it knows. Its log reports the cause.'
          runbook: docs/how-to/runbooks.md#semelregistryoutofsync
      - alert: SemelSchemaValidationUnavailable
        expr: sum by (namespace) (rate(semel_schema_unavailable_batches_total[2m])) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Brokers reject records because they cannot look up their schemas'
          description: 'The schema registry is down, rejects the login, or is not configured. For details: semel explain topic.'
          runbook: docs/how-to/runbooks.md#semelschemavalidationunavailable
      - alert: SemelMirrorStopped
        expr: max by (namespace, mirror) (semel_broker_mirror_stopped_topics) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'Mirror {{ $labels.mirror }} has stopped copying topics'
          description: 'The two clusters differ. For the reason: semel mirror describe.'
          runbook: docs/how-to/runbooks.md#semelmirrorstopped
      - alert: SemelMirrorFailing
        expr: |
          max by (namespace, mirror) (semel_broker_mirror_trouble) > 0
            or max by (namespace, mirror) (semel_broker_mirror_phase{phase="forcing"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Mirror {{ $labels.mirror }} has errors, or its forced cutover has not finished'
          description: 'For details: semel mirror describe.'
          runbook: docs/how-to/runbooks.md#semelmirrorfailing
      - alert: SemelMirrorFallsBehind
        expr: |
          min_over_time(sum by (namespace, mirror) (semel_broker_mirror_lag_offsets)[10m:1m])
            > max_over_time(sum by (namespace, mirror) (semel_broker_mirror_lag_offsets)[10m:1m] offset 15m)
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'The lag of mirror {{ $labels.mirror }} keeps growing'
          description: 'Retention may delete records before they are copied. Check the throttle: semel mirror describe.'
          runbook: docs/how-to/runbooks.md#semelmirrorfallsbehind
      - alert: SemelMirrorSourceWritten
        expr: max by (namespace, mirror) (semel_broker_mirror_alarm) > 0
        labels: {severity: page}
        annotations:
          summary: 'The source of mirror {{ $labels.mirror }} was written to after the cutover'
          description: 'Those records are not in this cluster. For the partitions: semel mirror describe.'
          runbook: docs/how-to/runbooks.md#semelmirrorsourcewritten
      - alert: SemelObjectStoreFailing
        expr: |
          max by (namespace) (semel_health_causes{cause="object_store_failing"}) > 0
            or sum by (namespace) (rate(semel_broker_object_store_requests_total{result="error"}[5m]))
              / sum by (namespace) (rate(semel_broker_object_store_requests_total[5m])) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Requests to the object store fail'
          description: 'Uploads, backups and reads of tiered records are delayed. For the error: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelobjectstorefailing
      - alert: SemelObjectStoreSlow
        expr: max by (namespace) (avg_over_time(semel_health_causes{cause="object_store_slow"}[10m])) > 0.25
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'The object store is slow'
          description: 'Check the load and request limits of the store, and the network to it.'
          runbook: docs/how-to/runbooks.md#semelobjectstoreslow
      - alert: SemelObjectStoreMisconfigured
        expr: max by (namespace, cause) (semel_health_causes{cause=~"object_store_mismatch|object_store_conflict"}) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: 'Brokers have stopped writing to the object store'
          description: 'Brokers see different stores, or two clusters use one prefix. For details: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelobjectstoremisconfigured
      - alert: SemelTieredReadsFail
        expr: max by (namespace) (semel_health_causes{cause="tiered_read_failing"}) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: 'Tiered records cannot be read'
          description: 'Consumers of old records are waiting. For the partitions and the error: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semeltieredreadsfail
      - alert: SemelTieredUploadsStopped
        expr: max by (namespace, cause) (semel_health_causes{cause=~"tiered_upload_failing|tiered_upload_blocked"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Records of tiered topics are not being uploaded'
          description: 'They stay on the local disks, which fill up. For the reason: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semeltiereduploadsstopped
      - alert: SemelTieredUploadsFallBehind
        expr: |
          min_over_time(semel_broker_tiered_upload_lag_bytes[10m])
            > max_over_time(semel_broker_tiered_upload_lag_bytes[10m] offset 15m)
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'The upload lag of {{ $labels.instance }} keeps growing'
          description: 'Records arrive faster than they are uploaded, so the local disks fill up.'
          runbook: docs/how-to/runbooks.md#semeltiereduploadsfallbehind
      - alert: SemelBackupFailing
        expr: max by (namespace) (semel_health_causes{cause="backup_failing"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'The backup is failing'
          description: 'For the reason: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelbackupfailing
      - alert: SemelBackupStale
        expr: |
          max by (namespace) (semel_broker_backup_last_cut_age_seconds)
            > 3 * (max by (namespace) (semel_broker_backup_interval_seconds) > 0) + 600
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'The last cut of the backup is {{ $value | humanizeDuration }} old'
          description: 'A restore would lose everything since then. For the reason: semel cluster health.'
          runbook: docs/how-to/runbooks.md#semelbackupstale
