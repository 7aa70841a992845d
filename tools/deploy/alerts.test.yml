# Run with: promtool test rules alerts.test.yml
# Each fault starts after 5 minutes.
rule_files: [alerts.yml]
evaluation_interval: 10s
tests:
  - name: NoQuorum, after the second of three nodes dies
    interval: 10s
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x120}
      - {series: 'quorate_has_quorum{job="quorate",instance="a"}', values: 1x30 0x90}
      - {series: 'up{job="quorate",instance="b"}', values: 1x30 0x90}
      - {series: 'quorate_has_quorum{job="quorate",instance="b"}', values: 1x30 stale}
      - {series: 'up{job="quorate",instance="c"}', values: 0x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateNoQuorum}
      - eval_time: 12m
        alertname: QuorateNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: "No node of quorate has a quorum. The cluster commits nothing."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratenoquorum"
  - name: NoQuorum, when no node answers
    interval: 10s
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x30 0x90}
      - {series: 'quorate_has_quorum{job="quorate",instance="a"}', values: 1x30 stale}
      - {series: 'up{job="other",instance="x"}', values: 0x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateNoQuorum}
      - eval_time: 12m
        alertname: QuorateNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: "No node of quorate has a quorum. The cluster commits nothing."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratenoquorum"
  - name: LoneVoter, after a forced recovery but not in a cluster of one
    interval: 10s
    input_series:
      - {series: 'quorate_voters{job="quorate",instance="a"}', values: 3x30 1x90}
      - {series: 'quorate_has_quorum{job="quorate",instance="a"}', values: 1x120}
      - {series: 'quorate_voters{job="one",instance="b"}', values: 1x120}
      - {series: 'quorate_has_quorum{job="one",instance="b"}', values: 1x120}
      - {series: 'quorate_member_reachable{job="one",instance="b",member="0",name="b"}', values: 1x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateLoneVoter}
      - eval_time: 12m
        alertname: QuorateLoneVoter
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: "quorate has only one voter. Its loss would stop the cluster, and may lose commands."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratelonevoter"
  - name: LoneVoter, while the other members are observers
    interval: 10s
    input_series:
      - {series: 'quorate_voters{job="quorate",instance="a"}', values: 1x120}
      - {series: 'quorate_has_quorum{job="quorate",instance="a"}', values: 1x120}
      - {series: 'quorate_member_reachable{job="quorate",instance="a",member="0",name="n0"}', values: 1x120}
      - {series: 'quorate_member_reachable{job="quorate",instance="a",member="1",name="n1"}', values: 1x120}
    alert_rule_test:
      - eval_time: 12m
        alertname: QuorateLoneVoter
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: "quorate has only one voter. Its loss would stop the cluster, and may lose commands."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratelonevoter"
  - name: Diverged, but not for a standby node that waits to rejoin
    interval: 10s
    input_series:
      - {series: 'quorate_diverged{job="quorate",instance="b"}', values: 1x120}
      - {series: 'quorate_info{job="quorate",instance="b",name="node-1"}', values: 1x120}
      - {series: 'quorate_member_standby{job="quorate",instance="a",member="1",name="node-1"}', values: 1x30 0x90}
      - {series: 'quorate_has_quorum{job="quorate",instance="a"}', values: 1x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateDiverged}
      - eval_time: 12m
        alertname: QuorateDiverged
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: b}
            exp_annotations:
              summary: "The log of b contradicts the cluster. Find out which history is the real one before you discard anything."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratediverged"
  - name: No alert while a member and its output catch up
    interval: 10s
    input_series:
      - {series: 'quorate_member_lag_bytes{job="quorate",instance="a",member="1",name="node-1"}', values: 900000000-1000000x120}
      - {series: 'quorate_output_missing_messages{job="quorate",instance="a"}', values: 9000-10x120}
      - {series: 'quorate_output_lost_messages{job="quorate",instance="a"}', values: 0x120}
      - {series: 'quorate_output_filled_messages_total{job="quorate",instance="a"}', values: 0+10x120}
    alert_rule_test:
      - {eval_time: 12m, alertname: QuorateMemberLagging}
      - {eval_time: 12m, alertname: QuorateOutputMissing}
  - name: FixBacklog, but not for a closed or removed session
    interval: 10s
    input_series:
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x150}
      - {series: 'quorate_info{job="quorate",instance="a",group="1"}', values: 1x150}
      - {series: 'quorate_fix_session_backlog_messages{job="quorate",instance="a",identity="open"}', values: 3x150}
      - {series: 'quorate_fix_session_logged_on{job="quorate",instance="a",identity="open"}', values: 0x150}
      - {series: 'quorate_fix_session_backlog_messages{job="quorate",instance="a",identity="closed"}', values: 3x150}
      - {series: 'quorate_fix_session_logged_on{job="quorate",instance="a",identity="closed"}', values: 0x150}
      - {series: 'quorate_fix_session_backlog_messages{job="quorate",instance="a",identity="removed"}', values: 3x150}
      - {series: 'quorate_fix_session_logged_on{job="quorate",instance="a",identity="removed"}', values: 0x150}
      - {series: 'quorate_fix_counterparty_info{job="fix",instance="g",group="1",identity="open",counterparty="OPEN"}', values: 1x150}
      - {series: 'quorate_fix_schedule_open{job="fix",instance="g",counterparty="OPEN"}', values: 1x150}
      - {series: 'quorate_fix_counterparty_info{job="fix",instance="g",group="1",identity="closed",counterparty="CLOSED"}', values: 1x150}
      - {series: 'quorate_fix_schedule_open{job="fix",instance="g",counterparty="CLOSED"}', values: 0x150}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateFixBacklog
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, identity: open}
            exp_annotations:
              summary: "open is not logged on, and may lack FIX reports."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratefixbacklog"
  - name: NodeDown
    interval: 10s
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x30 0x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateNodeDown}
      - eval_time: 12m
        alertname: QuorateNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "a does not answer scrapes."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratenodedown"
  - name: NodeNotReady
    interval: 10s
    input_series:
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x30 0x90}
      - {series: 'quorate_has_quorum{job="quorate",instance="b"}', values: 1x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateNodeNotReady}
      - eval_time: 12m
        alertname: QuorateNodeNotReady
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "a is not ready, although its cluster has a quorum. Run quorate health."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratenodenotready"
  - name: Diverged
    interval: 10s
    input_series:
      - {series: 'quorate_diverged{job="quorate",instance="a"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateDiverged}
      - eval_time: 12m
        alertname: QuorateDiverged
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: a}
            exp_annotations:
              summary: "The log of a contradicts the cluster. Find out which history is the real one before you discard anything."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratediverged"
  - name: SplitBrain
    interval: 10s
    input_series:
      - {series: 'quorate_split_brain{job="quorate",instance="a"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSplitBrain}
      - eval_time: 12m
        alertname: QuorateSplitBrain
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: a}
            exp_annotations:
              summary: "a hears a second cluster with another history. Stop one with quorate stop --cluster."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratesplitbrain"
  - name: RivalHistory
    interval: 10s
    input_series:
      - {series: 'quorate_rival_history{job="quorate",instance="a"}', values: 0x30 1x90}
      - {series: 'quorate_rival_history{job="quorate",instance="b"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateRivalHistory}
      - eval_time: 12m
        alertname: QuorateRivalHistory
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: "quorate serves, but another history has commands that no recovery has given up. Compare them with quorate status."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoraterivalhistory"
  - name: TimerFailing
    interval: 10s
    input_series:
      - {series: 'quorate_timer_failures_total{job="quorate",instance="a"}', values: 1x30 2+1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateTimerFailing}
      - eval_time: 12m
        alertname: QuorateTimerFailing
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: a}
            exp_annotations:
              summary: "A timer keeps failing on a. See event Q-1501."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratetimerfailing"
  - name: CallFailed
    interval: 10s
    input_series:
      - {series: 'quorate_calls_given_up_total{job="quorate",instance="a"}', values: 1x120}
      - {series: 'quorate_call_results_rejected_total{job="quorate",instance="a"}', values: 0x40 1x80}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateCallFailed}
      - eval_time: 12m
        alertname: QuorateCallFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "a gave up a call to another system, or the outcome of one was rejected."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratecallfailed"
  - name: ApplyPaused
    interval: 10s
    input_series:
      - {series: 'quorate_apply_paused{job="quorate",instance="a"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateApplyPaused}
      - eval_time: 12m
        alertname: QuorateApplyPaused
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: a}
            exp_annotations:
              summary: "a is paused before an entry. See event Q-1271."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateapplypaused"
  - name: CommandPanicked
    interval: 10s
    input_series:
      - {series: 'quorate_skipped_entries_total{job="quorate",instance="a"}', values: 1x30 2x90}
      - {series: 'quorate_command_panic_info{job="quorate",instance="a",entry="7:64:1",message="too large"}', values: 1x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateCommandPanicked}
      - eval_time: 12m
        alertname: QuorateCommandPanicked
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a, entry: "7:64:1", message: too large}
            exp_annotations:
              summary: "The cluster of a skipped entry 7:64:1: too large"
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratecommandpanicked"
  - name: QueryPanicked
    interval: 10s
    input_series:
      - {series: 'quorate_query_panics_total{job="quorate",instance="a"}', values: 1x30 2+1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateQueryPanicked}
      - eval_time: 12m
        alertname: QuorateQueryPanicked
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "The service panicked on a query on a. See event Q-1500."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratequerypanicked"
  - name: SlowRequest
    interval: 10s
    input_series:
      - {series: 'quorate_slow_requests_total{job="quorate",instance="a"}', values: 0x30 1x120}
      - {series: 'quorate_slow_request_seconds{job="quorate",instance="a",kind="query",request="Total"}', values: _x31 1.5x120}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuorateSlowRequest}
      - eval_time: 6m
        alertname: QuorateSlowRequest
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a, kind: query, request: Total}
            exp_annotations:
              summary: "The query Total stalled a for 1.5 s. See event Q-1506."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateslowrequest"
      - {eval_time: 20m, alertname: QuorateSlowRequest}
  - name: ConsumerStalled
    interval: 10s
    input_series:
      - {series: 'quorate_events_total{code="Q-1502",job="quorate",instance="a"}', values: 1x30 2+1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateConsumerStalled}
      - eval_time: 12m
        alertname: QuorateConsumerStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "No consumer acknowledges the service events of a."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateconsumerstalled"
  - name: StateDisputed
    interval: 10s
    input_series:
      - {series: 'quorate_events_total{code="Q-1503",job="quorate",instance="a"}', values: 1x30 2+1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateStateDisputed}
      - eval_time: 12m
        alertname: QuorateStateDisputed
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: a}
            exp_annotations:
              summary: "The state of a differs from another node. Start the absent voters."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratestatedisputed"
  - name: CoreStalled
    interval: 10s
    input_series:
      - {series: 'quorate_core_cycle_age_seconds{job="quorate",instance="a"}', values: 0.1x30 7x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateCoreStalled}
      - eval_time: 12m
        alertname: QuorateCoreStalled
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: a}
            exp_annotations:
              summary: "The core thread of a does not cycle. The service may hang."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratecorestalled"
  - name: ControlStalled
    interval: 10s
    input_series:
      - {series: 'quorate_control_cycle_age_seconds{job="quorate",instance="a"}', values: 0.1x30 7x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateControlStalled}
      - eval_time: 12m
        alertname: QuorateControlStalled
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: a}
            exp_annotations:
              summary: "The control thread of a does not cycle, so the node cannot vote."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratecontrolstalled"
  - name: FrequentLeaderChanges
    interval: 10s
    input_series:
      - {series: 'quorate_leader_changes_total{job="quorate",instance="a"}', values: 1x30 6x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateFrequentLeaderChanges}
      - eval_time: 12m
        alertname: QuorateFrequentLeaderChanges
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: "quorate changed its leader more than 3 times in 15 minutes."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratefrequentleaderchanges"
  - name: MemberLagging
    interval: 10s
    input_series:
      - {series: 'quorate_member_lag_bytes{job="quorate",instance="a",name="b"}', values: 4096x30 20000000x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateMemberLagging}
      - eval_time: 12m
        alertname: QuorateMemberLagging
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a, name: b}
            exp_annotations:
              summary: "Member b is more than 16 MiB behind the leader."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratememberlagging"
  - name: SlowCommits
    interval: 10s
    input_series:
      - {series: 'quorate_commit_duration_seconds_bucket{job="quorate",instance="a",le="0.001"}', values: 0+100x30 3000x90}
      - {series: 'quorate_commit_duration_seconds_bucket{job="quorate",instance="a",le="2.5"}', values: 0+100x120}
      - {series: 'quorate_commit_duration_seconds_bucket{job="quorate",instance="a",le="+Inf"}', values: 0+100x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSlowCommits}
      - eval_time: 12m
        alertname: QuorateSlowCommits
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "The 99th percentile of commits on a is above 25 ms."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateslowcommits"
  - name: SlowSyncs
    interval: 10s
    input_series:
      - {series: 'quorate_sync_duration_seconds_bucket{job="quorate",instance="a",le="0.001"}', values: 0+100x30 3000x90}
      - {series: 'quorate_sync_duration_seconds_bucket{job="quorate",instance="a",le="2.5"}', values: 0+100x120}
      - {series: 'quorate_sync_duration_seconds_bucket{job="quorate",instance="a",le="+Inf"}', values: 0+100x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSlowSyncs}
      - eval_time: 12m
        alertname: QuorateSlowSyncs
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "The 99th percentile of disk syncs on a is above 100 ms."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateslowsyncs"
  - name: RefusingClients
    interval: 10s
    input_series:
      - {series: 'quorate_refusals_total{job="quorate",instance="a",reason="no_space"}', values: 0x30 1+1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateRefusingClients}
      - eval_time: 12m
        alertname: QuorateRefusingClients
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a, reason: no_space}
            exp_annotations:
              summary: "a keeps refusing clients: no_space."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoraterefusingclients"
  - name: CapacityNearlyFull
    interval: 10s
    input_series:
      - {series: 'quorate_capacity_used{job="quorate",instance="a",limit="sessions_max"}', values: 80x35 81x90}
      - {series: 'quorate_capacity_limit{job="quorate",instance="a",limit="sessions_max"}', values: 100x90 200x35}
    alert_rule_test:
      - {eval_time: 5m30s, alertname: QuorateCapacityNearlyFull}
      - eval_time: 12m
        alertname: QuorateCapacityNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a, limit: sessions_max}
            exp_annotations:
              summary: "a uses more than 80% of sessions_max."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratecapacitynearlyfull"
      - {eval_time: 17m, alertname: QuorateCapacityNearlyFull}
  - name: DiskLow
    interval: 10s
    input_series:
      - {series: 'quorate_disk_state{job="quorate",instance="a",state="low"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateDiskLow}
      - eval_time: 12m
        alertname: QuorateDiskLow
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a, state: low}
            exp_annotations:
              summary: "The disk of a has little free space."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratedisklow"
  - name: DiskUnusable
    interval: 10s
    input_series:
      - {series: 'quorate_disk_state{job="quorate",instance="a",state="full"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateDiskUnusable}
      - eval_time: 12m
        alertname: QuorateDiskUnusable
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: a, state: full}
            exp_annotations:
              summary: "The disk of a is full."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratediskunusable"
  - name: InodesLow
    interval: 10s
    input_series:
      - {series: 'quorate_disk_free_inodes{job="quorate",instance="a"}', values: 5000x30 900x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateInodesLow}
      - eval_time: 12m
        alertname: QuorateInodesLow
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "The disk of a has few free inodes."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateinodeslow"
  - name: RetentionFailing
    interval: 10s
    input_series:
      - {series: 'quorate_retention_failing{job="quorate",instance="a"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateRetentionFailing}
      - eval_time: 12m
        alertname: QuorateRetentionFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "Old log cannot be archived or deleted on a."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateretentionfailing"
  - name: SnapshotFailing
    interval: 10s
    input_series:
      - {series: 'quorate_snapshot_failing{job="quorate",instance="a"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSnapshotFailing}
      - eval_time: 12m
        alertname: QuorateSnapshotFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "Snapshots fail on a, so its log cannot be deleted."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratesnapshotfailing"
  - name: SnapshotNotStored
    interval: 10s
    input_series:
      - {series: 'quorate_events_total{code="Q-1157",job="quorate",instance="a"}', values: _x60 1x60}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSnapshotNotStored}
      - eval_time: 12m
        alertname: QuorateSnapshotNotStored
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "a cannot store the snapshot that it needs to catch up. Check its disk space."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratesnapshotnotstored"
  - name: SiteLagging
    interval: 10s
    input_series:
      - {series: 'quorate_site_lag_seconds{job="quorate",instance="a",site="b"}', values: 0x30 9x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSiteLagging}
      - eval_time: 12m
        alertname: QuorateSiteLagging
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, site: b}
            exp_annotations:
              summary: "Site b is more than 5 s behind. A take-over would lose those commands."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratesitelagging"
  - name: SiteNotReady
    interval: 10s
    input_series:
      - {series: 'quorate_site_ready{job="quorate",instance="a",site="b"}', values: 1x30 0x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSiteNotReady}
      - eval_time: 12m
        alertname: QuorateSiteNotReady
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, site: b}
            exp_annotations:
              summary: "Site b has no current majority. Run quorate site list."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratesitenotready"
  - name: SiteSwitchStalled
    interval: 10s
    input_series:
      - {series: 'quorate_site_active{job="quorate",instance="a",site="b"}', values: 1x30 0x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSiteSwitchStalled}
      - eval_time: 12m
        alertname: QuorateSiteSwitchStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "a sees an unfinished site switch. Run quorate site list."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratesiteswitchstalled"
  - name: Corruption
    interval: 10s
    input_series:
      - {series: 'quorate_corruptions_total{job="quorate",instance="a"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateCorruption}
      - eval_time: 12m
        alertname: QuorateCorruption
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "a found corrupt files. Check its disk."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratecorruption"
  - name: ClockUnsynchronised and ClockInaccurate
    interval: 10s
    input_series:
      - {series: 'quorate_clock_state{job="quorate",instance="a",state="synchronised"}', values: 1x30 0x90}
      - {series: 'quorate_clock_state{job="quorate",instance="a",state="unsynchronised"}', values: 0x30 1x90}
      - {series: 'quorate_clock_estimated_error_seconds{job="quorate",instance="a"}', values: 0.001x30 16x90}
      - {series: 'quorate_clock_state{job="quorate",instance="b",state="synchronised"}', values: 1x120}
      - {series: 'quorate_clock_estimated_error_seconds{job="quorate",instance="b"}', values: 0.001x30 0.02x90}
      - {series: 'quorate_clock_state{job="quorate",instance="c",state="unknown"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateClockUnsynchronised}
      - {eval_time: 5m, alertname: QuorateClockInaccurate}
      - eval_time: 12m
        alertname: QuorateClockUnsynchronised
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a, state: unsynchronised}
            exp_annotations:
              summary: "The clock state of a is unsynchronised."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateclockunsynchronised"
          - exp_labels: {severity: warning, job: quorate, instance: c, state: unknown}
            exp_annotations:
              summary: "The clock state of c is unknown."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateclockunsynchronised"
      - eval_time: 12m
        alertname: QuorateClockInaccurate
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: b}
            exp_annotations:
              summary: "The estimated clock error of b is above 10 ms."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateclockinaccurate"
  - name: CertificateExpiring
    interval: 10s
    input_series:
      - {series: 'quorate_certificate_expiry_timestamp_seconds{job="quorate",instance="a",certificate="node"}', values: 2592600x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateCertificateExpiring}
      - eval_time: 12m
        alertname: QuorateCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a, certificate: node}
            exp_annotations:
              summary: "The node certificate of a expires within 30 days."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratecertificateexpiring"
  - name: LocationIncident
    interval: 10s
    input_series:
      - {series: 'quorate_location_incidents{job="quorate",instance="a"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateLocationIncident}
      - eval_time: 12m
        alertname: QuorateLocationIncident
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: "A location of quorate has a new incident. Run quorate location incidents."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratelocationincident"
  - name: LocationCodeMissing
    interval: 10s
    input_series:
      - {series: 'quorate_locations_without_code{job="quorate",instance="a"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateLocationCodeMissing}
      - eval_time: 12m
        alertname: QuorateLocationCodeMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "a cannot check out the code of a location. Run quorate doctor there."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratelocationcodemissing"
  - name: ModulesFailing
    interval: 10s
    input_series:
      - {series: 'quorate_location_modules_failing{job="quorate",instance="a",location="london"}', values: 0x30 2x240}
      - {series: 'quorate_location_modules_failing{job="quorate",instance="a",location="paris"}', values: 0x30 1x5 0x235}
    alert_rule_test:
      - {eval_time: 6m, alertname: QuorateModulesFailing}
      - eval_time: 8m
        alertname: QuorateModulesFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, location: london}
            exp_annotations:
              summary: "Modules keep failing. Run quorate location status london"
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratemodulesfailing"
  - name: EdgeCodeOutdated
    interval: 10s
    input_series:
      - {series: 'quorate_edge_code_outdated{job="quorate",instance="a",location="london"}', values: 0x30 1x240}
      - {series: 'quorate_edge_code_outdated{job="quorate",instance="a",location="paris"}', values: 0x30 1x5 0x235}
    alert_rule_test:
      - {eval_time: 6m, alertname: QuorateEdgeCodeOutdated}
      - eval_time: 8m
        alertname: QuorateEdgeCodeOutdated
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, location: london}
            exp_annotations:
              summary: "The edge of london lacks its code or has missed a reload. Run quorate doctor."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateedgecodeoutdated"
  - name: EdgeAbsent
    interval: 10s
    input_series:
      - {series: 'quorate_edge_connected{job="quorate",instance="a",location="london"}', values: 1x30 0x240}
      - {series: 'quorate_edge_connected{job="quorate",instance="a",location="paris"}', values: 1x30 0x20 1x220}
    alert_rule_test:
      - {eval_time: 9m, alertname: QuorateEdgeAbsent}
      - eval_time: 12m
        alertname: QuorateEdgeAbsent
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, location: london}
            exp_annotations:
              summary: "The edge of london is not connected."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateedgeabsent"
  - name: EdgeCopyLagging
    interval: 10s
    input_series:
      - {series: 'quorate_edge_copy_lag_bytes{job="quorate",instance="a",location="london"}', values: 0+100000x270}
      - {series: 'quorate_edge_copy_lag_bytes{job="quorate",instance="a",location="paris"}', values: 90000000-100000x270}
    alert_rule_test:
      - {eval_time: 15m, alertname: QuorateEdgeCopyLagging}
      - eval_time: 30m
        alertname: QuorateEdgeCopyLagging
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, location: london}
            exp_annotations:
              summary: "The edge of london falls further and further behind the log."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateedgecopylagging"
  - name: GatewayDown
    interval: 10s
    input_series:
      - {series: 'up{job="quorate-fix",instance="a"}', values: 1x30 0x90}
      - {series: 'quorate_fix_refused_total{job="quorate-fix",instance="a"}', values: 0x30 stale}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuorateNoQuorum}
      - {eval_time: 19m, alertname: QuorateNoQuorum}
      - {eval_time: 19m, alertname: QuorateNodeDown}
      - {eval_time: 5m, alertname: QuorateGatewayDown}
      - eval_time: 12m
        alertname: QuorateGatewayDown
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate-fix, instance: a}
            exp_annotations:
              summary: "The gateway a does not answer scrapes."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorategatewaydown"
  - name: GatewayReloadFailed
    interval: 10s
    input_series:
      - {series: 'quorate_fix_reload_failed{job="quorate-fix",instance="a"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateGatewayReloadFailed}
      - eval_time: 7m
        alertname: QuorateGatewayReloadFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate-fix, instance: a}
            exp_annotations:
              summary: "The FIX gateway a has refused its changed file, and uses the previous settings."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorategatewayreloadfailed"
  - name: FixThrottled
    interval: 10s
    input_series:
      - {series: 'quorate_fix_throttled_total{job="quorate-fix",instance="a",counterparty="ALICE"}', values: 0x30 9x90}
      - {series: 'quorate_fix_floods_total{job="quorate-fix",instance="a",counterparty="ALICE"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuorateFixThrottled}
      - {eval_time: 15m, alertname: QuorateFixThrottled}
      - eval_time: 7m
        alertname: QuorateFixThrottled
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate-fix, instance: a, counterparty: ALICE}
            exp_annotations:
              summary: "ALICE has exceeded its throttle at a."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratefixthrottled"
  - name: FixAbsent
    interval: 10s
    input_series:
      - {series: 'quorate_fix_schedule_open{job="quorate-fix",instance="a",counterparty="ALICE"}', values: 0x30 1x90}
      - {series: 'quorate_fix_logged_on{job="quorate-fix",instance="a",counterparty="ALICE"}', values: 0x120}
      - {series: 'quorate_fix_schedule_open{job="quorate-fix",instance="a",counterparty="BOB"}', values: 1x120}
      - {series: 'quorate_fix_logged_on{job="quorate-fix",instance="a",counterparty="BOB"}', values: 0x120}
      - {series: 'quorate_fix_logged_on{job="quorate-fix",instance="b",counterparty="BOB"}', values: 1x120}
    alert_rule_test:
      - {eval_time: 14m, alertname: QuorateFixAbsent}
      - eval_time: 18m
        alertname: QuorateFixAbsent
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate-fix, counterparty: ALICE}
            exp_annotations:
              summary: "ALICE has not been logged on for 10 minutes of an open period."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratefixabsent"
  - name: FixLogonRefused
    interval: 10s
    input_series:
      - {series: 'quorate_fix_logon_refused{job="quorate-fix",instance="a",counterparty="CME",text="Wrong password"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuorateFixLogonRefused}
      - eval_time: 7m
        alertname: QuorateFixLogonRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate-fix, counterparty: CME, text: Wrong password}
            exp_annotations:
              summary: "The Logon to CME has failed. Wrong password"
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratefixlogonrefused"
  - name: FixMessagesLost
    interval: 10s
    input_series:
      - {series: 'quorate_fix_losses_total{job="quorate-fix",instance="a",counterparty="ALICE"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuorateFixMessagesLost}
      - eval_time: 7m
        alertname: QuorateFixMessagesLost
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate-fix, instance: a, counterparty: ALICE}
            exp_annotations:
              summary: "FIX messages of ALICE may be lost. Reconcile its orders."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratefixmessageslost"
  - name: FixUnreconciled, which a stale node or a service that reconciles at once does not raise
    interval: 10s
    input_series:
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x60}
      - {series: 'quorate_ready{job="quorate",instance="b"}', values: 0x60}
      - {series: 'quorate_fix_session_unreconciled{job="quorate",instance="a",identity="cme"}', values: 1x60}
      - {series: 'quorate_fix_session_unreconciled{job="quorate",instance="a",identity="ice"}', values: 1x6 0x54}
      - {series: 'quorate_fix_session_unreconciled{job="quorate",instance="b",identity="ice"}', values: 1x60}
    alert_rule_test:
      - {eval_time: 1m, alertname: QuorateFixUnreconciled}
      - eval_time: 4m
        alertname: QuorateFixUnreconciled
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, identity: cme}
            exp_annotations:
              summary: "cme may have live orders that the cluster has lost."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratefixunreconciled"
  - name: FixBacklog, which a connection or a stale node does not raise
    interval: 10s
    input_series:
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x120}
      - {series: 'quorate_ready{job="quorate",instance="b"}', values: 0x120}
      - {series: 'quorate_fix_session_backlog_messages{job="quorate",instance="a",identity="alice"}', values: 3x120}
      - {series: 'quorate_fix_session_logged_on{job="quorate",instance="a",identity="alice"}', values: 0x120}
      - {series: 'quorate_fix_session_backlog_messages{job="quorate",instance="a",identity="bob"}', values: 3x120}
      - {series: 'quorate_fix_session_logged_on{job="quorate",instance="a",identity="bob"}', values: 1x120}
      - {series: 'quorate_fix_session_backlog_messages{job="quorate",instance="b",identity="bob"}', values: 3x120}
      - {series: 'quorate_fix_session_logged_on{job="quorate",instance="b",identity="bob"}', values: 0x120}
    alert_rule_test:
      - {eval_time: 10m, alertname: QuorateFixBacklog}
      - eval_time: 18m
        alertname: QuorateFixBacklog
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, identity: alice}
            exp_annotations:
              summary: "alice is not logged on, and may lack FIX reports."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratefixbacklog"
  - name: A suspended counterparty raises no alert until it is resumed
    interval: 1m
    input_series:
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x50}
      - {series: 'quorate_info{job="quorate",instance="a",group="7",name="node-0"}', values: 1x50}
      - {series: 'quorate_fix_session_suspended{job="quorate",instance="a",identity="alice"}', values: 1x25 0x25}
      - {series: 'quorate_fix_session_backlog_messages{job="quorate",instance="a",identity="alice"}', values: 3x50}
      - {series: 'quorate_fix_session_logged_on{job="quorate",instance="a",identity="alice"}', values: 0x50}
      - {series: 'quorate_fix_counterparty_info{job="quorate-fix",instance="g",counterparty="ALICE",group="7",identity="alice"}', values: 1x50}
      - {series: 'quorate_fix_schedule_open{job="quorate-fix",instance="g",counterparty="ALICE"}', values: 1x50}
      - {series: 'quorate_fix_logged_on{job="quorate-fix",instance="g",counterparty="ALICE"}', values: 0x50}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 24m}
      - {expr: 'count(ALERTS{alertname=~"QuorateFix(Absent|Backlog)",alertstate="firing"})', eval_time: 45m, exp_samples: [{labels: '{}', value: 2}]}
  - name: A site raises no alert from its take-over until its fail-back
    interval: 1m
    input_series:
      # London is lost at minute 5, taken over at 10, ready again at 30, and lost again at 35.
      - {series: 'up{job="quorate",instance="a"}', values: 1x4 0x24 1x4 0x10}
      - {series: 'quorate_info{job="quorate",instance="a",name="node-0"}', values: 1x4 stale _x24 1x4 stale}
      - {series: 'up{job="quorate",instance="b"}', values: 1x45}
      - {series: 'quorate_has_quorum{job="quorate",instance="b"}', values: 1x4 0x4 1x35}
      - {series: 'quorate_site_active{job="quorate",instance="b",site="london"}', values: 1x9 0x35}
      - {series: 'quorate_site_active{job="quorate",instance="b",site="paris"}', values: 0x9 1x35}
      - {series: 'quorate_site_ready{job="quorate",instance="b",site="london"}', values: 1x4 0x24 1x4 0x10}
      - {series: 'quorate_member_standby{job="quorate",instance="b",member="0",name="node-0",site="london"}', values: 0x9 1x35}
      - {series: 'quorate_member_lag_bytes{job="quorate",instance="b",member="0",name="node-0"}', values: _x10 99999999x18 0x15}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname=~"Quorate(NodeDown|SiteNotReady)"})', eval_time: 9m, exp_samples: [{labels: '{}', value: 2}]}
      - {expr: ALERTS, eval_time: 12m}
      - {expr: ALERTS, eval_time: 28m}
      - {expr: 'count(ALERTS{alertname=~"Quorate(NodeDown|SiteNotReady)"})', eval_time: 40m, exp_samples: [{labels: '{}', value: 2}]}
  - name: OutputLost
    interval: 10s
    input_series:
      - {series: 'quorate_output_lost_messages{job="quorate",instance="a"}', values: 0x30 4x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateOutputLost}
      - eval_time: 12m
        alertname: QuorateOutputLost
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: a}
            exp_annotations:
              summary: "a lacks output messages that no member has."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateoutputlost"
  - name: OutputMissing
    interval: 10s
    input_series:
      - {series: 'quorate_output_missing_messages{job="quorate",instance="a"}', values: 0x30 4x90}
      - {series: 'quorate_output_lost_messages{job="quorate",instance="a"}', values: 0x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateOutputMissing}
      - eval_time: 12m
        alertname: QuorateOutputMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "a has lacked output messages for 5 minutes."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateoutputmissing"
  - name: OutputFailing
    interval: 10s
    input_series:
      - {series: 'quorate_events_total{code="Q-1320",job="quorate",instance="a"}', values: _x60 1x60}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateOutputFailing}
      - eval_time: 12m
        alertname: QuorateOutputFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "The output files of a are failing, corrupt or slow. Check its disk."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateoutputfailing"
  - name: SubscribersStalled
    interval: 10s
    input_series:
      - {series: 'quorate_subscribers_stalled{job="quorate",instance="a"}', values: 0x30 1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSubscribersStalled}
      - eval_time: 12m
        alertname: QuorateSubscribersStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "a has subscribers that do not read."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratesubscribersstalled"
  - name: SubscriberBehind
    interval: 10s
    input_series:
      - {series: 'quorate_subscriber_connected{identity="away",stream="*",job="quorate",instance="a"}', values: 0x120}
      - {series: 'quorate_subscriber_margin_ratio{identity="away",stream="*",job="quorate",instance="a"}', values: 0.5x30 0.2x90}
      - {series: 'quorate_subscriber_connected{identity="moved",stream="*",job="quorate",instance="a"}', values: 0x120}
      - {series: 'quorate_subscriber_margin_ratio{identity="moved",stream="*",job="quorate",instance="a"}', values: 0x120}
      - {series: 'quorate_subscriber_connected{identity="moved",stream="*",job="quorate",instance="b"}', values: 1x120}
      - {series: 'quorate_subscriber_margin_ratio{identity="moved",stream="*",job="quorate",instance="b"}', values: 1x120}
      - {series: 'quorate_subscriber_connected{identity="slow",stream="*",job="quorate",instance="a"}', values: 1x120}
      - {series: 'quorate_subscriber_margin_ratio{identity="slow",stream="*",job="quorate",instance="a"}', values: 0.5x30 0.2x90}
      - {series: 'quorate_subscriber_connected{identity="slow",stream="*",job="quorate",instance="b"}', values: 1x120}
      - {series: 'quorate_subscriber_margin_ratio{identity="slow",stream="*",job="quorate",instance="b"}', values: 1x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSubscriberBehind}
      - eval_time: 12m
        alertname: QuorateSubscriberBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, identity: away, stream: "*"}
            exp_annotations:
              summary: "The messages of * that away has not read are close to the end of their retention, or beyond it."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratesubscriberbehind"
          - exp_labels: {severity: warning, job: quorate, identity: slow, stream: "*"}
            exp_annotations:
              summary: "The messages of * that slow has not read are close to the end of their retention, or beyond it."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratesubscriberbehind"
  - name: SubscribersRefused
    interval: 10s
    input_series:
      - {series: 'quorate_events_total{code="Q-1330",job="quorate",instance="a"}', values: 1x30 2+1x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSubscribersRefused}
      - eval_time: 12m
        alertname: QuorateSubscribersRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "a keeps refusing subscribers. See event Q-1330."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratesubscribersrefused"
  - name: MoldFailing
    interval: 10s
    input_series:
      - {series: 'quorate_events_total{code="Q-1331",job="quorate",instance="a"}', values: 1x60 2x60}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateMoldFailing}
      - eval_time: 12m
        alertname: QuorateMoldFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "a cannot publish over MoldUDP64. See event Q-1331."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratemoldfailing"
  - name: NoQuorum, in a job that also scrapes a FIX gateway
    interval: 10s
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x30 0x90}
      - {series: 'quorate_has_quorum{job="quorate",instance="a"}', values: 1x30 stale}
      - {series: 'up{job="quorate",instance="fix"}', values: 1x120}
      - {series: 'quorate_fix_refused_total{job="quorate",instance="fix"}', values: 0x120}
    alert_rule_test:
      - eval_time: 19m
        alertname: QuorateNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: "No node of quorate has a quorum. The cluster commits nothing."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratenoquorum"
  # A restarted Prometheus writes no stale marker for a target that it has not reached since, so the last samples count for 5 minutes.
  - name: A site is lost while Prometheus restarts
    interval: 10s
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x30 0x90}
      - {series: 'quorate_has_quorum{job="quorate",instance="a"}', values: 1x30}
      - {series: 'quorate_site_ready{job="quorate",instance="a",site="paris"}', values: 1x30}
      - {series: 'quorate_site_lag_seconds{job="quorate",instance="a",site="paris"}', values: 0x29 9}
      - {series: 'up{job="quorate",instance="b"}', values: 1x120}
      - {series: 'quorate_has_quorum{job="quorate",instance="b"}', values: 1x30 0x90}
      - {series: 'quorate_ready{job="quorate",instance="b"}', values: 1x30 0x90}
      - {series: 'quorate_site_ready{job="quorate",instance="b",site="paris"}', values: 1x30 0x90}
    alert_rule_test:
      - eval_time: 6m
        alertname: QuorateNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: "No node of quorate has a quorum. The cluster commits nothing."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratenoquorum"
      - eval_time: 6m
        alertname: QuorateSiteNotReady
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, site: paris}
            exp_annotations:
              summary: "Site paris has no current majority. Run quorate site list."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratesitenotready"
      - {eval_time: 6m, alertname: QuorateSiteLagging}
      - {eval_time: 8m, alertname: QuorateNodeNotReady}
  - name: A FIX gateway and a node are lost while Prometheus restarts
    interval: 10s
    input_series:
      - {series: 'up{job="quorate-fix",instance="a"}', values: 1x30 0x90}
      - {series: 'quorate_fix_logged_on{job="quorate-fix",instance="a",counterparty="ALICE"}', values: 1x30}
      - {series: 'quorate_fix_schedule_open{job="quorate-fix",instance="b",counterparty="ALICE"}', values: 1x120}
      - {series: 'quorate_fix_logged_on{job="quorate-fix",instance="b",counterparty="ALICE"}', values: 0x120}
      - {series: 'up{job="quorate",instance="c"}', values: 1x84 0x36}
      - {series: 'quorate_ready{job="quorate",instance="c"}', values: 1x84}
      - {series: 'quorate_fix_session_backlog_messages{job="quorate",instance="c",identity="bob"}', values: 3x84}
      - {series: 'quorate_fix_session_logged_on{job="quorate",instance="c",identity="bob"}', values: 0x84}
    alert_rule_test:
      - eval_time: 16m
        alertname: QuorateFixAbsent
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate-fix, counterparty: ALICE}
            exp_annotations:
              summary: "ALICE has not been logged on for 10 minutes of an open period."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratefixabsent"
      - {eval_time: 16m, alertname: QuorateFixBacklog}
  - name: Session names stay suspended
    interval: 10s
    input_series:
      - {series: 'quorate_names_suspended{job="quorate",instance="a"}', values: 0x6 2x48}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateNamesSuspended}
      - eval_time: 8m
        alertname: QuorateNamesSuspended
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "Session names wait for an operator on a. Run quorate names keep or quorate names end."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratenamessuspended"
  - name: A burst passes, and an overload lasts
    interval: 10s
    input_series:
      - {series: 'quorate_overloaded{job="quorate",instance="a"}', values: 0x8 1x1 0x4 1x24}
    alert_rule_test:
      - {eval_time: 2m, alertname: QuorateOverloaded}
      - eval_time: 5m
        alertname: QuorateOverloaded
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "Clients send more commands than the service of a applies."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateoverloaded"
  - name: Calls pile up, and are held
    interval: 10s
    input_series:
      - {series: 'quorate_service_events_backlogged{job="quorate",instance="a"}', values: 0x12 1x24}
      - {series: 'quorate_calls_held{job="quorate",instance="a"}', values: 0x12 20x24}
      - {series: 'quorate_timers_waiting_seconds{job="quorate",instance="a"}', values: 1x12 10+10x24}
    alert_rule_test:
      - {eval_time: 1m, alertname: QuorateTimersWaiting}
      - eval_time: 5m
        alertname: QuorateTimersWaiting
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: a}
            exp_annotations:
              summary: "Due timers wait for room in the event queue of a. Raise events_max."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratetimerswaiting"
      - {eval_time: 1m, alertname: QuorateEventBacklog}
      - eval_time: 5m
        alertname: QuorateEventBacklog
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: a}
            exp_annotations:
              summary: "Clients or timers wait for the event handler of a."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quorateeventbacklog"
      - {eval_time: 1m, alertname: QuorateCallsHeld}
      - eval_time: 5m
        alertname: QuorateCallsHeld
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: a}
            exp_annotations:
              summary: "Calls wait for an operator on a. Run quorate calls list."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratecallsheld"
  - name: HttpGatewayFailing, but not for probes or for the service's rejections
    interval: 10s
    input_series:
      - {series: 'quorate_http_responses_total{job="web",instance="a",route="/commands",status="422"}', values: 0+100x120}
      - {series: 'quorate_http_responses_total{job="web",instance="a",route="/readyz",status="503"}', values: 0+100x120}
      - {series: 'quorate_http_responses_total{job="web",instance="a",route="/commands",status="429"}', values: 0x30 0+50x90}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateHttpGatewayFailing}
      - eval_time: 12m
        alertname: QuorateHttpGatewayFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: web, instance: a}
            exp_annotations:
              summary: "The HTTP gateway a fails more than a tenth of its commands and queries."
              runbook: "/user/manual/how-to/respond-to-alerts.html#quoratehttpgatewayfailing"
