# Tests of the groups lockcluster-raft and lockcluster-agents, for "promtool test rules".
rule_files:
  - alerts.yml

evaluation_interval: 30s

tests:
  - name: the leader steps down
    interval: 1m
    input_series:
      - series: lockcluster_raft_is_leader{instance="n1"}
        values: 1x4 0x5
      - series: lockcluster_raft_is_leader{instance="n2"}
        values: 0x10
    alert_rule_test:
      - eval_time: 5m30s
        alertname: NoLeader
        exp_alerts: []
      - eval_time: 6m
        alertname: NoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The lock cluster has no leader
              description: Locks cannot be acquired or released. Start the nodes that "lockcluster cluster status" shows as unreachable.

  - name: a node disappears
    interval: 1m
    input_series:
      - series: lockcluster_raft_term{instance="n1"}
        values: 2x15
      - series: lockcluster_raft_term{instance="n2"}
        values: 2x4 stale
    alert_rule_test:
      - eval_time: 9m
        alertname: NodeMissing
        exp_alerts: []
      - eval_time: 10m
        alertname: NodeMissing
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Fewer lock nodes report metrics than in the last 24 hours
              description: Another failure may lose quorum. Run "lockcluster cluster status".

  - name: all nodes disappear
    interval: 1m
    input_series:
      - series: lockcluster_raft_term{instance="n1"}
        values: 2x4 stale
    alert_rule_test:
      - eval_time: 9m
        alertname: NodeMissing
        exp_alerts: []
      - eval_time: 10m
        alertname: NodeMissing
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Fewer lock nodes report metrics than in the last 24 hours
              description: Another failure may lose quorum. Run "lockcluster cluster status".

  - name: a rolling restart, then an election every minute
    interval: 1m
    input_series:
      - series: lockcluster_raft_leader_changes_total{instance="n1"}
        values: 1x15 2 3 4x15 5+1x10
    alert_rule_test:
      - eval_time: 30m
        alertname: FrequentLeaderChanges
        exp_alerts: []
      - eval_time: 42m
        alertname: FrequentLeaderChanges
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The leader changed more than 5 times in 15 minutes
              description: Requests wait during each election. Check the nodes' disk latency, CPU and network.

  - name: states differ
    interval: 1m
    input_series:
      - series: lockcluster_state_hash_mismatch_total{instance="n1"}
        values: 0x4 1x5
    alert_rule_test:
      - eval_time: 4m
        alertname: StateHashMismatch
        exp_alerts: []
      - eval_time: 5m
        alertname: StateHashMismatch
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations:
              summary: Node n1 found a node with a different state
              description: A node that differs from the majority stops itself. Keep its data directory, and replace it.

  - name: a replica stops
    interval: 1m
    input_series:
      - series: lockcluster_agent_replicas{instance="a"}
        values: 2x4 1x15
    alert_rule_test:
      - eval_time: 14m
        alertname: AtlantisReplicaMissing
        exp_alerts: []
      - eval_time: 15m
        alertname: AtlantisReplicaMissing
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Fewer Atlantis replicas run than in the last 24 hours
              description: Run "lockcluster replicas list", and read the missing agent's log.

  - name: an apply is interrupted
    interval: 1m
    input_series:
      - series: lockcluster_agent_applies_interrupted_total{instance="a"}
        values: 0x4 1x5
    alert_rule_test:
      - eval_time: 4m
        alertname: ApplyInterrupted
        exp_alerts: []
      - eval_time: 5m
        alertname: ApplyInterrupted
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: An Atlantis replica failed during an apply
              description: The outcome is unknown. "lockcluster pulls list" shows the pull request as apply-unknown.

  - name: the inbox is full
    interval: 1m
    input_series:
      - series: lockcluster_agent_webhooks_total{result="unauthenticated"}
        values: 0+1x10
      - series: lockcluster_agent_webhooks_total{result="full"}
        values: 0x4 1x5
    alert_rule_test:
      - eval_time: 4m
        alertname: WebhooksRejected
        exp_alerts: []
      - eval_time: 5m
        alertname: WebhooksRejected
        exp_alerts:
          - exp_labels: {severity: critical, result: full}
            exp_annotations:
              summary: Agents could not store webhooks (full)
              description: Fix the cause in the agents' logs, then redeliver the failed webhooks in the forge.

  - name: a webhook expires
    interval: 1m
    input_series:
      - series: lockcluster_agent_events_total{outcome="refused"}
        values: 0+1x10
      - series: lockcluster_agent_events_total{outcome="expired"}
        values: 0x4 1x5
    alert_rule_test:
      - eval_time: 4m
        alertname: WebhooksNotDelivered
        exp_alerts: []
      - eval_time: 5m
        alertname: WebhooksNotDelivered
        exp_alerts:
          - exp_labels: {severity: warning, outcome: expired}
            exp_annotations:
              summary: Stored webhooks may not have reached Atlantis (expired)
              description: The agents' logs name the pull requests. Check each, and repeat its command.

  - name: the inbox empties once, then not again
    interval: 1m
    input_series:
      - series: lockcluster_agent_inbox_entries{instance="a"}
        values: 3x9 0 1x20
    alert_rule_test:
      - eval_time: 25m
        alertname: InboxBacklog
        exp_alerts: []
      - eval_time: 26m
        alertname: InboxBacklog
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The webhook inbox has not been empty for 15 minutes
              description: Run "lockcluster pulls list" to see which pull requests wait, and why.

  - name: a replica's disk fills
    interval: 1m
    input_series:
      - series: lockcluster_agent_disk_shortage{instance="a"}
        values: 0 1x2 2x5
    alert_rule_test:
      - eval_time: 5m
        alertname: ReplicaDiskSpaceLow
        exp_alerts: []
      - eval_time: 7m
        alertname: ReplicaDiskSpaceLow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Agent a has little or no disk space
              description: Plans go to other replicas if they have more. Free space, or enlarge the volume.

  - name: one copy fails, later all do
    interval: 1m
    input_series:
      - series: lockcluster_agent_plan_copy_failures_total{instance="a"}
        values: 0 1x19 2+1x20
    alert_rule_test:
      - eval_time: 35m
        alertname: PlanCopiesFailing
        exp_alerts: []
      - eval_time: 37m
        alertname: PlanCopiesFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Agent a cannot copy plans to another replica
              description: A takeover would have to plan again. The agent's log has the reason.

  - name: the forge refuses one comment, later all, while most reads succeed
    interval: 1m
    input_series:
      - series: lockcluster_agent_forge_requests_total{instance="a",operation="comment",result="refused"}
        values: 0 1x28 2+1x25
      - series: lockcluster_agent_forge_requests_total{instance="a",operation="comment",result="ok"}
        values: 0x55
      - series: lockcluster_agent_forge_requests_total{instance="a",operation="read",result="ok"}
        values: 0+5x55
      - series: lockcluster_agent_forge_requests_total{instance="a",operation="read",result="timeout"}
        values: 0+1x55
      - series: lockcluster_agent_forge_requests_total{instance="a",operation="read",result="not-found"}
        values: 0+9x55
    alert_rule_test:
      - eval_time: 49m
        alertname: ForgeRequestsFailing
        exp_alerts: []
      - eval_time: 51m
        alertname: ForgeRequestsFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, operation: comment}
            exp_annotations:
              summary: Most comment requests of agent a to the forge fail
              description: Notices, corrections of checks, or lock releases are delayed. The agent's log has the reason.
