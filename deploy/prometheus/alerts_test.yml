# Run by "promtool test rules"; the Go test beside this file does so.
rule_files:
  - alerts.yml

evaluation_interval: 15s

tests:
  - name: the enhanced system is slow, on two nodes
    interval: 15s
    input_series:
      - series: atlantis_lock_duration_seconds_bucket{mode="legacy", le="0.01", instance="n1"}
        values: 0+100x80
      - series: atlantis_lock_duration_seconds_bucket{mode="legacy", le="0.025", instance="n1"}
        values: 0+100x80
      - series: atlantis_lock_duration_seconds_bucket{mode="legacy", le="+Inf", instance="n1"}
        values: 0+100x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="0.01", instance="n1"}
        values: 0+50x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="0.025", instance="n1"}
        values: 0+100x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="+Inf", instance="n1"}
        values: 0+100x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="0.01", instance="n2"}
        values: 0+50x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="0.025", instance="n2"}
        values: 0+100x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="+Inf", instance="n2"}
        values: 0+100x80
    alert_rule_test:
      - eval_time: 5m
        alertname: CompatibilityModePerformanceDegradation
        exp_alerts: []
      - eval_time: 6m
        alertname: CompatibilityModePerformanceDegradation
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The enhanced lock system is slower than the legacy one
              description: >-
                Its p95 latency is 0.0235 s, more than 1.2 times that of the legacy system.
                See "lockcluster migration compare"; "lockcluster cluster switch legacy" goes back.

  # All of legacy is below 10 ms, so its p95 is 9.5 ms; the enhanced p95 is
  # 10 ms + 15 ms * share: 11.2 ms is 1.18 times, 11.6 ms is 1.22 times.
  - name: the enhanced system is 1.18 times as slow
    interval: 15s
    input_series:
      - series: atlantis_lock_duration_seconds_bucket{mode="legacy", le="0.01"}
        values: 0+1000x80
      - series: atlantis_lock_duration_seconds_bucket{mode="legacy", le="+Inf"}
        values: 0+1000x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="0.01"}
        values: 0+946x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="0.025"}
        values: 0+996x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="+Inf"}
        values: 0+1000x80
    alert_rule_test:
      - eval_time: 15m
        alertname: CompatibilityModePerformanceDegradation
        exp_alerts: []

  - name: the enhanced system is 1.22 times as slow
    interval: 15s
    input_series:
      - series: atlantis_lock_duration_seconds_bucket{mode="legacy", le="0.01"}
        values: 0+1000x80
      - series: atlantis_lock_duration_seconds_bucket{mode="legacy", le="+Inf"}
        values: 0+1000x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="0.01"}
        values: 0+944x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="0.025"}
        values: 0+1000x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="+Inf"}
        values: 0+1000x80
    alert_rule_test:
      - eval_time: 15m
        alertname: CompatibilityModePerformanceDegradation
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The enhanced lock system is slower than the legacy one
              description: >-
                Its p95 latency is 0.0116 s, more than 1.2 times that of the legacy system.
                See "lockcluster migration compare"; "lockcluster cluster switch legacy" goes back.

  - name: only the enhanced system has something to do
    interval: 15s
    input_series:
      - series: atlantis_lock_duration_seconds_bucket{mode="legacy", le="0.01"}
        values: 0x80
      - series: atlantis_lock_duration_seconds_bucket{mode="legacy", le="+Inf"}
        values: 0x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="0.01"}
        values: 0x80
      - series: atlantis_lock_duration_seconds_bucket{mode="enhanced", le="+Inf"}
        values: 0+100x80
    alert_rule_test:
      - eval_time: 15m
        alertname: CompatibilityModePerformanceDegradation
        exp_alerts: []

  - name: the enhanced system fails 6 times in 100, the legacy one 5 times
    interval: 15s
    input_series:
      - series: atlantis_lock_errors_total{mode="legacy", instance="n1"}
        values: 0+5x40
      - series: atlantis_lock_errors_total{mode="enhanced", instance="n1"}
        values: 0+3x40
      - series: atlantis_lock_errors_total{mode="enhanced", instance="n2"}
        values: 0+3x40
      - series: atlantis_lock_duration_seconds_count{mode="enhanced", instance="n1"}
        values: 0+50x40
      - series: atlantis_lock_duration_seconds_count{mode="enhanced", instance="n2"}
        values: 0+50x40
    alert_rule_test:
      - eval_time: 2m
        alertname: CompatibilityModeErrorIncrease
        exp_alerts: []
      - eval_time: 3m
        alertname: CompatibilityModeErrorIncrease
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The enhanced lock system fails more often than the legacy one
              description: >-
                0.40 operations a second fail, more than 1.1 times those of the legacy system.
                See "lockcluster migration compare"; "lockcluster cluster switch legacy" goes back.

  - name: the enhanced system fails 1.09 times as often as the legacy one
    interval: 15s
    input_series:
      - series: atlantis_lock_errors_total{mode="legacy"}
        values: 0+100x40
      - series: atlantis_lock_errors_total{mode="enhanced"}
        values: 0+109x40
      - series: atlantis_lock_duration_seconds_count{mode="enhanced"}
        values: 0+1000x40
    alert_rule_test:
      - eval_time: 8m
        alertname: CompatibilityModeErrorIncrease
        exp_alerts: []

  - name: every call fails, but there are few
    interval: 15s
    input_series:
      - series: atlantis_lock_errors_total{mode="legacy"}
        values: 0x40
      - series: atlantis_lock_errors_total{mode="enhanced"}
        values: 0+1x40
      - series: atlantis_lock_duration_seconds_count{mode="enhanced"}
        values: 0+1x40
    alert_rule_test:
      - eval_time: 8m
        alertname: CompatibilityModeErrorIncrease
        exp_alerts: []

  - name: one rollback
    interval: 15s
    input_series:
      - series: atlantis_migration_rollbacks_total{instance="n2"}
        values: 0x10 1x20
    alert_rule_test:
      - eval_time: 2m30s
        alertname: MigrationRollbackTriggered
        exp_alerts: []
      - eval_time: 2m45s
        alertname: MigrationRollbackTriggered
        exp_alerts:
          - exp_labels: {severity: critical, instance: n2}
            exp_annotations:
              summary: The cluster went back to the legacy lock system by itself
              description: >-
                "lockcluster migration status" says why. The cluster stays on the legacy system until an operator
                switches again.
      - eval_time: 4m
        alertname: MigrationRollbackTriggered
        exp_alerts: []

  - name: a rollback that failed
    interval: 15s
    input_series:
      - series: lockcluster_migration_rollback_frozen{instance="n1"}
        values: 0x40
      - series: lockcluster_migration_rollback_frozen{instance="n2"}
        values: 0x10 1x10 0x10
    alert_rule_test:
      - eval_time: 2m
        alertname: MigrationRollbackFrozen
        exp_alerts: []
      - eval_time: 4m
        alertname: MigrationRollbackFrozen
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: An automatic rollback to the legacy lock system did not succeed
              description: >-
                The enhanced system fails and the cluster could not go back. It does not try again:
                "lockcluster migration status" says why, "lockcluster cluster switch legacy" tries once more.
      - eval_time: 6m
        alertname: MigrationRollbackFrozen
        exp_alerts: []

  - name: the legacy system is away for a moment, then for long
    interval: 15s
    input_series:
      - series: lockcluster_legacy_unreachable{instance="n1"}
        values: 0x40
      - series: lockcluster_legacy_unreachable{instance="n2"}
        values: 0x8 1 0x10 1x20
    alert_rule_test:
      - eval_time: 2m30s
        alertname: LegacyLockSystemUnreachable
        exp_alerts: []
      - eval_time: 5m15s
        alertname: LegacyLockSystemUnreachable
        exp_alerts: []
      - eval_time: 6m
        alertname: LegacyLockSystemUnreachable
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The legacy lock system decides about locks and does not answer
              description: >-
                Plans and applies wait for their locks and fail. The nodes stay ready, because all are alike:
                "lockcluster migration status" says what is wrong. Bring the old store back, or
                "lockcluster cluster switch enhanced --force" goes on with the cluster's copy, in every mode but legacy.

  - name: a legacy store that was emptied
    interval: 15s
    input_series:
      - series: lockcluster_legacy_store_refused{instance="n1"}
        values: 0x40
      - series: lockcluster_legacy_store_refused{instance="n2"}
        values: 0x10 1x10 0x10
    alert_rule_test:
      - eval_time: 2m
        alertname: LegacyStoreRefused
        exp_alerts: []
      - eval_time: 4m
        alertname: LegacyStoreRefused
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The legacy lock store was emptied or replaced
              description: >-
                Nothing is decided with it, so that no lock is granted twice. "lockcluster migration status" says what
                can be done.
      - eval_time: 6m
        alertname: LegacyStoreRefused
        exp_alerts: []

  - name: a disk that fills and is emptied again
    interval: 15s
    input_series:
      - series: lockcluster_disk_shortage{instance="n1"}
        values: 0x7 1x23 2x7 0x20
      - series: lockcluster_disk_shortage{instance="n2"}
        values: 0x60
    alert_rule_test:
      - eval_time: 6m
        alertname: DiskSpaceLow
        exp_alerts: []
      - eval_time: 7m30s
        alertname: DiskSpaceLow
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations:
              summary: The disk of node n1 has little space
              description: >-
                The node takes snapshots early and keeps fewer. Free space on the disk of its data directory, or
                enlarge it, before documents are refused.
      - eval_time: 7m30s
        alertname: DiskFull
        exp_alerts: []
      - eval_time: 8m15s
        alertname: DiskFull
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations:
              summary: The disk of node n1 is full
              description: >-
                Free space on the disk of the node's data directory. The node works from a reserve, and the cluster
                refuses documents unless a majority has space.
      - eval_time: 11m
        alertname: DiskFull
        exp_alerts: []

  - name: a node cannot write its audit log
    interval: 15s
    input_series:
      - series: lockcluster_audit_log_failing{instance="n1"}
        values: 0x3 1x11 0x4
      - series: lockcluster_audit_log_failing{instance="n2"}
        values: 0x20
    alert_rule_test:
      - eval_time: 1m45s
        alertname: AuditLogFailing
        exp_alerts: []
      - eval_time: 2m15s
        alertname: AuditLogFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations:
              summary: Node n1 cannot write its audit log
              description: >-
                Locks go on. Its /readyz says why: make the directory "audit" of its data directory writable before what
                waits in memory is too much, or the log has a gap. The other nodes have the same records.
      - eval_time: 4m30s
        alertname: AuditLogFailing
        exp_alerts: []

  - name: an unlock leaves its lock
    interval: 15s
    input_series:
      - series: lockcluster_locks_left_after_unlock{instance="n1"}
        values: 0x3 1x11 0x4
      - series: lockcluster_locks_left_after_unlock{instance="n2"}
        values: 0x20
    alert_rule_test:
      - eval_time: 1m45s
        alertname: UnlockLeftLock
        exp_alerts: []
      - eval_time: 2m15s
        alertname: UnlockLeftLock
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A lock is still held after an unlock
              description: >-
                Atlantis may have reported the unlock as successful. The page of any node, at "/", lists the lock and its holder.
                If that pull request was unlocked, merged or closed, unlock it again.
      - eval_time: 4m30s
        alertname: UnlockLeftLock
        exp_alerts: []

  # promtool counts the time from 0: the lock was taken 5 minutes less than a week before.
  - name: a lock is held for a week
    interval: 1m
    input_series:
      - series: lockcluster_oldest_lock_acquired_timestamp_seconds{namespace="default", instance="n1"}
        values: -604500x15
      - series: lockcluster_oldest_lock_acquired_timestamp_seconds{namespace="default", instance="n2"}
        values: -604500x15
      - series: lockcluster_oldest_lock_acquired_timestamp_seconds{namespace="db1", instance="n1"}
        values: 0x15
    alert_rule_test:
      - eval_time: 9m
        alertname: LockHeldTooLong
        exp_alerts: []
      - eval_time: 12m
        alertname: LockHeldTooLong
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default}
            exp_annotations:
              summary: A lock of namespace default has been held for 7d 0h 7m 0s
              description: >-
                Its pull request may have been forgotten. The page of any node, at "/", shows the oldest locks first; close the pull
                request, or "lockcluster locks force-release KEY --reason TEXT".

  - name: a request waits for half an hour, then it has its lock
    interval: 15s
    input_series:
      - series: lockcluster_oldest_wait_started_timestamp_seconds{namespace="default", instance="n1"}
        values: 0x160 stale
      - series: lockcluster_oldest_wait_started_timestamp_seconds{namespace="default", instance="n2"}
        values: 0x160 stale
    alert_rule_test:
      - eval_time: 34m
        alertname: LockWaitTooLong
        exp_alerts: []
      - eval_time: 36m
        alertname: LockWaitTooLong
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default}
            exp_annotations:
              summary: A request has waited for a lock of namespace default for 36m 0s
              description: >-
                "lockcluster locks queue" shows who holds the lock, and who waits for it.
      - eval_time: 41m
        alertname: LockWaitTooLong
        exp_alerts: []

  - name: a certificate ends in two weeks
    interval: 1m
    input_series:
      - series: lockcluster_tls_certificate_expiry_timestamp_seconds{instance="n1"}
        values: 1210800x60
    alert_rule_test:
      - eval_time: 25m
        alertname: CertificateEndsSoon
        exp_alerts: []
      - eval_time: 40m
        alertname: CertificateEndsSoon
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations:
              summary: The certificate of node n1 ends in 13d 23h 40m 0s
              description: >-
                Clients refuse the node then. Put a new certificate in the place of --tls-cert-file and --tls-key-file: the node
                reads it by itself.
