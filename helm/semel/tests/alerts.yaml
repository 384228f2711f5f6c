# `promtool test rules`: the worst outages, in which those who would tell of them are gone.
rule_files: [../alerts.yaml]
evaluation_interval: 1m
tests:
  - name: all controllers are gone, and with them their series
    interval: 1m
    input_series:
      - {series: 'up{job="semel-controller", instance="a"}', values: 0x20}
      - {series: 'semel_controller_is_leader{namespace="log", instance="a"}', values: 1 1 stale}
    alert_rule_test:
      - {eval_time: 2m, alertname: SemelNoController}
      - eval_time: 5m
        alertname: SemelNoController
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: There is no active controller
              description: 'Reads and writes continue, but failover and topic creation do not work. Start a majority of the controllers.'
              runbook: docs/how-to/runbooks.md#semelnocontroller
      - eval_time: 5m
        alertname: SemelProcessDown
        exp_alerts:
          - exp_labels: {severity: ticket, job: semel-controller, instance: a}
            exp_annotations:
              summary: a has not answered Prometheus for 5 minutes
              description: 'The node is down or unreachable. Check its log.'
              runbook: docs/how-to/runbooks.md#semelprocessdown
  - name: both brokers of a partition are gone; the followers among the controllers don't count
    interval: 1m
    input_series:
      - {series: 'semel_controller_partitions_without_leader{namespace="log", instance="a"}', values: 0 3x20}
      - {series: 'semel_controller_partitions_without_leader{namespace="log", instance="b"}', values: 0x21}
      - {series: 'semel_controller_brokers_absent{namespace="log", instance="a"}', values: 0 2x20}
    alert_rule_test:
      - {eval_time: 1m, alertname: SemelPartitionsWithoutLeader}
      - eval_time: 2m
        alertname: SemelPartitionsWithoutLeader
        exp_alerts:
          - exp_labels: {severity: page, namespace: log}
            exp_annotations:
              summary: '3 partitions are offline: they have no leader'
              description: 'Every replica that has all records is down. See which brokers: semel cluster brokers; semel topic describe.'
              runbook: docs/how-to/runbooks.md#semelpartitionswithoutleader
      - {eval_time: 5m, alertname: SemelBrokerMissing}
      - eval_time: 6m
        alertname: SemelBrokerMissing
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log}
            exp_annotations:
              summary: 2 brokers have been missing for 5 minutes
              description: 'For details: semel cluster brokers. To remove a broker permanently: semel cluster drain, then unregister.'
              runbook: docs/how-to/runbooks.md#semelbrokermissing
  - name: all brokers see that shards have no owner, which is one alert; a full disk is its broker's
    interval: 1m
    input_series:
      - {series: 'semel_health_causes{namespace="log", instance="a", cause="shards_without_owner"}', values: 0 1x20}
      - {series: 'semel_health_causes{namespace="log", instance="b", cause="shards_without_owner"}', values: 0 1x20}
      - {series: 'semel_health_causes{namespace="log", instance="a", cause="disk_full"}', values: 0x21}
      - {series: 'semel_health_causes{namespace="log", instance="b", cause="disk_full"}', values: 0 1x20}
    alert_rule_test:
      - {eval_time: 1m, alertname: SemelShardsWithoutOwner}
      - eval_time: 2m
        alertname: SemelShardsWithoutOwner
        exp_alerts:
          - exp_labels: {severity: page, namespace: log}
            exp_annotations:
              summary: Groups or transactions have no coordinator that responds
              description: 'Start a coordinator of that kind. For details: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semelshardswithoutowner
      - eval_time: 1m
        alertname: SemelDiskFull
        exp_alerts:
          - exp_labels: {severity: page, namespace: log, instance: b, cause: disk_full}
            exp_annotations:
              summary: A disk of b is full and refuses appends
              description: 'Grow the volume, delete records, or shorten retention. See which partitions: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semeldiskfull
  - name: failed logins and enforced denials count, accepted logins and logged denials do not
    interval: 1m
    input_series:
      - {series: 'semel_kafka_logins_total{namespace="log", listener="INTERNAL", result="accepted"}', values: 0+600x20}
      - {series: 'semel_kafka_logins_total{namespace="log", listener="EXTERNAL", result="denied"}', values: 0+120x20}
      - {series: 'semel_acl_denials_total{namespace="log", enforced="false"}', values: 0+600x20}
      - {series: 'semel_acl_denials_total{namespace="shop", enforced="true"}', values: 0+120x20}
    alert_rule_test:
      - eval_time: 15m
        alertname: SemelLoginsFail
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log, listener: EXTERNAL}
            exp_annotations:
              summary: More than one login a second fails at the listener EXTERNAL
              description: 'Search the brokers'' logs for login_failed to find the address and the reason.'
              runbook: docs/how-to/runbooks.md#semelloginsfail
      - eval_time: 15m
        alertname: SemelRequestsAreDenied
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: shop}
            exp_annotations:
              summary: ACLs deny more than one request a second
              description: 'Search the logs for "denied" to find the user and the operation. For the cause: semel acl explain.'
              runbook: docs/how-to/runbooks.md#semelrequestsaredenied
  - name: dead letters that fail count, those that are merely on their way do not
    interval: 1m
    input_series:
      - {series: 'semel_share_dead_letters_waiting{namespace="log", group="stuck"}', values: 3x20}
      - {series: 'semel_share_dead_letter_failures_total{namespace="log", group="stuck"}', values: 0+12x20}
      - {series: 'semel_share_dead_letters_waiting{namespace="log", group="busy"}', values: 3x20}
      - {series: 'semel_share_dead_letter_failures_total{namespace="log", group="busy"}', values: 1x20}
    alert_rule_test:
      - eval_time: 15m
        alertname: SemelDeadLettersWait
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log, group: stuck}
            exp_annotations:
              summary: Dead-letter records of share group stuck cannot be written
              description: 'Delivery stops when a partition reaches its limit of in-flight records. The brokers'' logs report the cause.'
              runbook: docs/how-to/runbooks.md#semeldeadletterswait
  - name: a queue alerts once through a change of owner, and not for a failover, delayed jobs or a short wait
    interval: 1m
    input_series:
      - {series: 'semel_queue_jobs{namespace="log", queue="billing", state="dead", pod="a"}', values: 3x12 stale}
      - {series: 'semel_queue_jobs{namespace="log", queue="billing", state="dead", pod="b"}', values: _x12 3x8}
      - {series: 'semel_queue_jobs{namespace="log", queue="well", state="dead"}', values: 0x20}
      - {series: 'semel_queue_jobs{namespace="log", queue="well", state="delayed"}', values: 900x20}
      - {series: 'semel_queue_oldest_ready_seconds{namespace="log", queue="billing"}', values: 600+60x20}
      - {series: 'semel_queue_oldest_ready_seconds{namespace="log", queue="well"}', values: 300x20}
      - {series: 'semel_health_causes{namespace="log", cause="queue_not_served"}', values: 1x20}
      - {series: 'semel_health_causes{namespace="shop", cause="queue_not_served"}', values: 0x13 1x6}
      - {series: 'semel_health_causes{namespace="log", cause="queue_full", pod="a"}', values: 1x20}
      - {series: 'semel_health_causes{namespace="log", cause="queue_full", pod="b"}', values: 1x20}
      - {series: 'semel_health_causes{namespace="log", cause="queue_records_lost"}', values: 0x14 1x5}
    alert_rule_test:
      - eval_time: 15m
        alertname: SemelQueueNotServed
        exp_alerts:
          - exp_labels: {severity: page, namespace: log}
            exp_annotations:
              summary: '1 work queues are not served: their workers get no jobs'
              description: 'For their names and the errors: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semelqueuenotserved
      - eval_time: 15m
        alertname: SemelQueueFull
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log}
            exp_annotations:
              summary: '2 work queues are full, and take no new records'
              description: 'New records wait in their topics. For the names: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semelqueuefull
      - eval_time: 15m
        alertname: SemelQueueRecordsLost
        exp_alerts:
          - exp_labels: {severity: page, namespace: log}
            exp_annotations:
              summary: '1 work queues have lost records in the last 24 hours'
              description: 'The records were deleted before they became jobs. For the names: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semelqueuerecordslost
      - eval_time: 15m
        alertname: SemelQueueHasDeadJobs
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log, queue: billing}
            exp_annotations:
              summary: 'Queue billing has 3 dead jobs'
              description: 'They stay until they are redriven or discarded. For their errors: semel explain queue.'
              runbook: docs/how-to/runbooks.md#semelqueuehasdeadjobs
      - eval_time: 15m
        alertname: SemelQueueJobsWait
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log, queue: billing}
            exp_annotations:
              summary: 'A job of queue billing has waited for a worker for over 15 minutes'
              description: 'Workers are down or too few. For the cause: semel explain queue.'
              runbook: docs/how-to/runbooks.md#semelqueuejobswait
  - name: a registry that cannot load counts, an unused one in semel dev and a short outage do not
    interval: 1m
    input_series:
      - {series: 'semel_registry_in_sync{namespace="log", instance="stuck"}', values: 0x20}
      - {series: 'semel_registry_schemas{namespace="log", instance="stuck"}', values: 0x20}
      - {series: 'semel_registry_in_sync{namespace="log", instance="well"}', values: 1x20}
      - {series: 'semel_registry_in_sync{namespace="log", instance="dev"}', values: 0x20}
      - {series: 'semel_registry_schemas{namespace="log", instance="dev"}', values: 0x20}
      - {series: 'semel_partitions_led{namespace="log", instance="dev"}', values: 0x20}
      - {series: 'semel_schema_unavailable_batches_total{namespace="log"}', values: 0+5x20}
      - {series: 'semel_schema_unavailable_batches_total{namespace="shop"}', values: 0x13 5x6}
    alert_rule_test:
      - eval_time: 15m
        alertname: SemelRegistryOutOfSync
        exp_alerts:
          - exp_labels: {severity: page, namespace: log, instance: stuck}
            exp_annotations:
              summary: The schema registry stuck cannot read its topic
              description: 'It serves only the ids that it knows. Its log reports the cause.'
              runbook: docs/how-to/runbooks.md#semelregistryoutofsync
      - eval_time: 15m
        alertname: SemelSchemaValidationUnavailable
        exp_alerts:
          - exp_labels: {severity: page, namespace: log}
            exp_annotations:
              summary: Brokers reject records because they cannot look up their schemas
              description: 'The schema registry is down, rejects the login, or is not configured. For details: semel explain topic.'
              runbook: docs/how-to/runbooks.md#semelschemavalidationunavailable
  - name: a mirror alerts once for all brokers, and not for a short error, a steady lag or its first copy
    interval: 1m
    input_series:
      - {series: 'semel_broker_mirror_stopped_topics{namespace="log", mirror="stopped", pod="a"}', values: 1x40}
      - {series: 'semel_broker_mirror_stopped_topics{namespace="log", mirror="stopped", pod="b"}', values: 1x40}
      - {series: 'semel_broker_mirror_stopped_topics{namespace="log", mirror="well"}', values: 0x40}
      - {series: 'semel_broker_mirror_trouble{namespace="log", mirror="failing"}', values: 1x40}
      - {series: 'semel_broker_mirror_trouble{namespace="log", mirror="well"}', values: 0x37 1x2}
      - {series: 'semel_broker_mirror_phase{namespace="log", mirror="forced", phase="forcing"}', values: 1x40}
      - {series: 'semel_broker_mirror_phase{namespace="log", mirror="well", phase="copying"}', values: 1x40}
      - {series: 'semel_broker_mirror_lag_offsets{namespace="log", mirror="slow"}', values: 0+1000x40}
      - {series: 'semel_broker_mirror_lag_offsets{namespace="log", mirror="new"}', values: 0 900000-1000x39}
      - {series: 'semel_broker_mirror_lag_offsets{namespace="log", mirror="well"}', values: 500x40}
      - {series: 'semel_broker_mirror_alarm{namespace="log", mirror="written"}', values: 1x40}
      - {series: 'semel_broker_mirror_alarm{namespace="log", mirror="well"}', values: 0x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: SemelMirrorStopped
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log, mirror: stopped}
            exp_annotations:
              summary: Mirror stopped has stopped copying topics
              description: 'The two clusters differ. For the reason: semel mirror describe.'
              runbook: docs/how-to/runbooks.md#semelmirrorstopped
      - eval_time: 40m
        alertname: SemelMirrorFailing
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log, mirror: failing}
            exp_annotations:
              summary: Mirror failing has errors, or its forced cutover has not finished
              description: 'For details: semel mirror describe.'
              runbook: docs/how-to/runbooks.md#semelmirrorfailing
          - exp_labels: {severity: ticket, namespace: log, mirror: forced}
            exp_annotations:
              summary: Mirror forced has errors, or its forced cutover has not finished
              description: 'For details: semel mirror describe.'
              runbook: docs/how-to/runbooks.md#semelmirrorfailing
      - eval_time: 40m
        alertname: SemelMirrorFallsBehind
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log, mirror: slow}
            exp_annotations:
              summary: The lag of mirror slow keeps growing
              description: 'Retention may delete records before they are copied. Check the throttle: semel mirror describe.'
              runbook: docs/how-to/runbooks.md#semelmirrorfallsbehind
      - eval_time: 40m
        alertname: SemelMirrorSourceWritten
        exp_alerts:
          - exp_labels: {severity: page, namespace: log, mirror: written}
            exp_annotations:
              summary: The source of mirror written was written to after the cutover
              description: 'Those records are not in this cluster. For the partitions: semel mirror describe.'
              runbook: docs/how-to/runbooks.md#semelmirrorsourcewritten
  - name: an object store alerts once for all brokers, and not for a short outage or a few errors
    interval: 1m
    input_series:
      - {series: 'semel_health_causes{namespace="log", cause="object_store_failing", pod="a"}', values: 1x40}
      - {series: 'semel_health_causes{namespace="log", cause="object_store_failing", pod="b"}', values: 1x40}
      - {series: 'semel_health_causes{namespace="well", cause="object_store_failing"}', values: 0x36 1x3}
      - {series: 'semel_broker_object_store_requests_total{namespace="flaky", result="ok"}', values: 0+70x40}
      - {series: 'semel_broker_object_store_requests_total{namespace="flaky", result="error"}', values: 0+30x40}
      - {series: 'semel_broker_object_store_requests_total{namespace="well", result="ok"}', values: 0+99x40}
      - {series: 'semel_broker_object_store_requests_total{namespace="well", result="error"}', values: 0+1x40}
      - {series: 'semel_broker_object_store_requests_total{namespace="idle", result="error"}', values: 0x40}
      - {series: 'semel_health_causes{namespace="log", cause="object_store_slow"}', values: 1x40}
      - {series: 'semel_health_causes{namespace="well", cause="object_store_slow"}', values: 0x34 1 0x4}
      - {series: 'semel_health_causes{namespace="log", cause="object_store_conflict"}', values: 1x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: SemelObjectStoreFailing
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log}
            exp_annotations:
              summary: Requests to the object store fail
              description: 'Uploads, backups and reads of tiered records are delayed. For the error: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semelobjectstorefailing
          - exp_labels: {severity: ticket, namespace: flaky}
            exp_annotations:
              summary: Requests to the object store fail
              description: 'Uploads, backups and reads of tiered records are delayed. For the error: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semelobjectstorefailing
      - eval_time: 40m
        alertname: SemelObjectStoreSlow
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log}
            exp_annotations:
              summary: The object store is slow
              description: 'Check the load and request limits of the store, and the network to it.'
              runbook: docs/how-to/runbooks.md#semelobjectstoreslow
      - eval_time: 40m
        alertname: SemelObjectStoreMisconfigured
        exp_alerts:
          - exp_labels: {severity: page, namespace: log, cause: object_store_conflict}
            exp_annotations:
              summary: Brokers have stopped writing to the object store
              description: 'Brokers see different stores, or two clusters use one prefix. For details: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semelobjectstoremisconfigured
  - name: tiering alerts for failures and a growing lag, and not for a steady lag or its first upload
    interval: 1m
    input_series:
      - {series: 'semel_health_causes{namespace="log", cause="tiered_read_failing"}', values: 1x40}
      - {series: 'semel_health_causes{namespace="log", cause="tiered_upload_blocked"}', values: 1x40}
      - {series: 'semel_broker_tiered_upload_lag_bytes{namespace="log", instance="slow"}', values: 0+1000x40}
      - {series: 'semel_broker_tiered_upload_lag_bytes{namespace="log", instance="new"}', values: 0x9 900000-1000x30}
      - {series: 'semel_broker_tiered_upload_lag_bytes{namespace="log", instance="well"}', values: 500x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: SemelTieredReadsFail
        exp_alerts:
          - exp_labels: {severity: page, namespace: log}
            exp_annotations:
              summary: Tiered records cannot be read
              description: 'Consumers of old records are waiting. For the partitions and the error: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semeltieredreadsfail
      - eval_time: 40m
        alertname: SemelTieredUploadsStopped
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log, cause: tiered_upload_blocked}
            exp_annotations:
              summary: Records of tiered topics are not being uploaded
              description: 'They stay on the local disks, which fill up. For the reason: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semeltiereduploadsstopped
      - eval_time: 40m
        alertname: SemelTieredUploadsFallBehind
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log, instance: slow}
            exp_annotations:
              summary: The upload lag of slow keeps growing
              description: 'Records arrive faster than they are uploaded, so the local disks fill up.'
              runbook: docs/how-to/runbooks.md#semeltiereduploadsfallbehind
  - name: the age of the last cut is measured against the interval, and only while backups are on
    interval: 1m
    input_series:
      - {series: 'semel_health_causes{namespace="log", cause="backup_failing"}', values: 1x40}
      - {series: 'semel_broker_backup_last_cut_age_seconds{namespace="log", pod="a"}', values: 0+60x40}
      - {series: 'semel_broker_backup_last_cut_age_seconds{namespace="log", pod="b"}', values: 0x40}
      - {series: 'semel_broker_backup_interval_seconds{namespace="log"}', values: 60x40}
      - {series: 'semel_broker_backup_last_cut_age_seconds{namespace="hourly"}', values: 0+60x40}
      - {series: 'semel_broker_backup_interval_seconds{namespace="hourly"}', values: 3600x40}
      - {series: 'semel_broker_backup_last_cut_age_seconds{namespace="disabled"}', values: 0+60x40}
      - {series: 'semel_broker_backup_interval_seconds{namespace="disabled"}', values: 0x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: SemelBackupFailing
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: log}
            exp_annotations:
              summary: The backup is failing
              description: 'For the reason: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semelbackupfailing
      - eval_time: 40m
        alertname: SemelBackupStale
        exp_alerts:
          - exp_labels: {severity: page, namespace: log}
            exp_annotations:
              summary: The last cut of the backup is 40m 0s old
              description: 'A restore would lose everything since then. For the reason: semel cluster health.'
              runbook: docs/how-to/runbooks.md#semelbackupstale
