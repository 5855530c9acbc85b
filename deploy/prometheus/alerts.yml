# Alerts on the migration, the cluster and the agents; docs/ALERTS.md is their runbook.
# Load this file by rule_files; the *_test.yml files say when each alert fires.
groups:
  - name: lock-compatibility
    rules:
      # Silent while one of the systems has nothing to do: there is nothing to
      # compare then.
      - alert: CompatibilityModePerformanceDegradation
        expr: >-
          histogram_quantile(0.95, sum by (le) (rate(atlantis_lock_duration_seconds_bucket{mode="enhanced"}[5m])))
          > 1.2 * histogram_quantile(0.95, sum by (le) (rate(atlantis_lock_duration_seconds_bucket{mode="legacy"}[5m])))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The enhanced lock system is slower than the legacy one
          description: >-
            Its p95 latency is {{ printf "%.4f" $value }} s, more than 1.2 times that of the legacy system.
            See "lockcluster migration compare"; "lockcluster cluster switch legacy" goes back.

      # Below 50 operations in the two minutes an error says nothing.
      - alert: CompatibilityModeErrorIncrease
        expr: >-
          sum(rate(atlantis_lock_errors_total{mode="enhanced"}[2m]))
          > 1.1 * sum(rate(atlantis_lock_errors_total{mode="legacy"}[2m]))
          and sum(increase(atlantis_lock_duration_seconds_count{mode="enhanced"}[2m])) >= 50
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The enhanced lock system fails more often than the legacy one
          description: >-
            {{ printf "%.2f" $value }} operations a second fail, more than 1.1 times those of the legacy system.
            See "lockcluster migration compare"; "lockcluster cluster switch legacy" goes back.

      - alert: MigrationRollbackTriggered
        expr: increase(atlantis_migration_rollbacks_total[1m]) > 0
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: The cluster went back to the legacy lock system by itself
          description: >-
            "lockcluster migration status" says why. The cluster stays on the legacy system until an operator
            switches again.

      - alert: LegacyStoreRefused
        expr: max(lockcluster_legacy_store_refused) > 0
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: The legacy lock store was emptied or replaced
          description: >-
            Nothing is decided with it, so that no lock is granted twice. "lockcluster migration status" says what
            can be done.

      - alert: MigrationRollbackFrozen
        expr: max(lockcluster_migration_rollback_frozen) > 0
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: An automatic rollback to the legacy lock system did not succeed
          description: >-
            The enhanced system fails and the cluster could not go back. It does not try again:
            "lockcluster migration status" says why, "lockcluster cluster switch legacy" tries once more.

      # An election or a restart of the legacy host takes a few seconds.
      - alert: LegacyLockSystemUnreachable
        expr: max(lockcluster_legacy_unreachable) > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The legacy lock system decides about locks and does not answer
          description: >-
            Plans and applies wait for their locks and fail. The nodes stay ready, because all are alike:
            "lockcluster migration status" says what is wrong. Bring the old store back, or
            "lockcluster cluster switch enhanced --force" goes on with the cluster's copy, in every mode but legacy.

  - name: lockcluster-disk
    rules:
      - alert: DiskSpaceLow
        expr: lockcluster_disk_shortage == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The disk of node {{ $labels.instance }} has little space
          description: >-
            The node takes snapshots early and keeps fewer. Free space on the disk of its data directory, or
            enlarge it, before documents are refused.

      - alert: DiskFull
        expr: lockcluster_disk_shortage == 2
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: The disk of node {{ $labels.instance }} is full
          description: >-
            Free space on the disk of the node's data directory. The node works from a reserve, and the cluster
            refuses documents unless a majority has space.

      # A disk that is slow for a moment catches up.
      - alert: AuditLogFailing
        expr: lockcluster_audit_log_failing == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} cannot write its audit log
          description: >-
            Locks go on. Its /readyz says why: make the directory "audit" of its data directory writable before what
            waits in memory is too much, or the log has a gap. The other nodes have the same records.

  - name: lockcluster-locks
    rules:
      # Every node has the same figures, so the nodes are one alert.
      - alert: LockHeldTooLong
        expr: time() - min by (namespace) (lockcluster_oldest_lock_acquired_timestamp_seconds) > 7 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A lock of namespace {{ $labels.namespace }} has been held for {{ humanizeDuration $value }}
          description: >-
            Its pull request may have been forgotten. The page of any node, at "/", shows the oldest locks first; close the pull
            request, or "lockcluster locks force-release KEY --reason TEXT".

      # Only the node that received the DEL counts it. A client may still retry one that failed.
      - alert: UnlockLeftLock
        expr: max(lockcluster_locks_left_after_unlock) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A lock is still held after an unlock
          description: >-
            Atlantis may have reported the unlock as successful. The page of any node, at "/", lists the lock and its holder.
            If that pull request was unlocked, merged or closed, unlock it again.

      - alert: LockWaitTooLong
        expr: time() - min by (namespace) (lockcluster_oldest_wait_started_timestamp_seconds) > 1800
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A request has waited for a lock of namespace {{ $labels.namespace }} for {{ humanizeDuration $value }}
          description: >-
            "lockcluster locks queue" shows who holds the lock, and who waits for it.

  - name: lockcluster-tls
    rules:
      - alert: CertificateEndsSoon
        expr: lockcluster_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The certificate of node {{ $labels.instance }} ends in {{ humanizeDuration $value }}
          description: >-
            Clients refuse the node then. Put a new certificate in the place of --tls-cert-file and --tls-key-file: the node
            reads it by itself.

  # These rules assume that one Prometheus scrapes one cluster.
  - name: lockcluster-raft
    rules:
      - alert: NoLeader
        expr: max(lockcluster_raft_is_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The lock cluster has no leader
          description: Locks cannot be acquired or released. Start the nodes that "lockcluster cluster status" shows as unreachable.

      # Compares with the past, because service discovery drops the target of a deleted pod.
      - alert: NodeMissing
        expr: (count(lockcluster_raft_term) or vector(0)) < max_over_time(count(lockcluster_raft_term)[1d:5m])
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Fewer lock nodes report metrics than in the last 24 hours
          description: Another failure may lose quorum. Run "lockcluster cluster status".

      - alert: FrequentLeaderChanges
        expr: max(increase(lockcluster_raft_leader_changes_total[15m])) > 5
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: The leader changed more than 5 times in 15 minutes
          description: Requests wait during each election. Check the nodes' disk latency, CPU and network.

      - alert: StateHashMismatch
        expr: increase(lockcluster_state_hash_mismatch_total[1h]) > 0
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} found a node with a different state
          description: A node that differs from the majority stops itself. Keep its data directory, and replace it.

  - name: lockcluster-agents
    rules:
      - alert: AtlantisReplicaMissing
        expr: (max(lockcluster_agent_replicas) or vector(0)) < max_over_time(max(lockcluster_agent_replicas)[1d:5m])
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Fewer Atlantis replicas run than in the last 24 hours
          description: Run "lockcluster replicas list", and read the missing agent's log.

      - alert: ApplyInterrupted
        expr: sum(increase(lockcluster_agent_applies_interrupted_total[15m])) > 0
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: An Atlantis replica failed during an apply
          description: The outcome is unknown. "lockcluster pulls list" shows the pull request as apply-unknown.

      - alert: WebhooksRejected
        expr: sum by (result) (increase(lockcluster_agent_webhooks_total{result=~"full|unavailable"}[15m])) > 0
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: Agents could not store webhooks ({{ $labels.result }})
          description: Fix the cause in the agents' logs, then redeliver the failed webhooks in the forge.

      - alert: WebhooksNotDelivered
        expr: sum by (outcome) (increase(lockcluster_agent_events_total{outcome=~"expired|unreadable|unknown|rejected"}[15m])) > 0
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: Stored webhooks may not have reached Atlantis ({{ $labels.outcome }})
          description: The agents' logs name the pull requests. Check each, and repeat its command.

      - alert: InboxBacklog
        expr: max(lockcluster_agent_inbox_entries) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The webhook inbox has not been empty for 15 minutes
          description: Run "lockcluster pulls list" to see which pull requests wait, and why.

      - alert: ReplicaDiskSpaceLow
        expr: lockcluster_agent_disk_shortage > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Agent {{ $labels.instance }} has little or no disk space
          description: Plans go to other replicas if they have more. Free space, or enlarge the volume.

      - alert: PlanCopiesFailing
        expr: increase(lockcluster_agent_plan_copy_failures_total[10m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Agent {{ $labels.instance }} cannot copy plans to another replica
          description: A takeover would have to plan again. The agent's log has the reason.

      # A 404 is left out: it is the normal response for a deleted repository.
      - alert: ForgeRequestsFailing
        expr: |
          sum by (instance, operation)
            (increase(lockcluster_agent_forge_requests_total{result=~"timeout|rate-limited|refused|error|not-sent"}[15m]))
            > sum by (instance, operation) (increase(lockcluster_agent_forge_requests_total{result="ok"}[15m]))
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: Most {{ $labels.operation }} requests of agent {{ $labels.instance }} to the forge fail
          description: Notices, corrections of checks, or lock releases are delayed. The agent's log has the reason.
