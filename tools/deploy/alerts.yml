# Prometheus alert rules. Give each cluster its own scrape job, with a name that starts with "quorate".
# Adjust the latency and lag thresholds to your hardware. Test changes with: promtool test rules alerts*.test.yml
# Each `runbook` links to the manual, which Prometheus serves if you start it with --web.user-assets=/usr/share/doc/quorate.
# Rules that combine the gauges of several targets leave out those that are down. If Prometheus restarts while a target is lost,
# it does not mark that target's series as stale, and their last values would count for 5 more minutes.
groups:
  - name: quorate
    rules:
      # Jobs that scrape FIX or HTTP gateways and no nodes. The rule reads its own result, so it lasts while the gateways are down.
      - record: quorate:gateway_job
        expr: >
          (group by (job) (quorate_fix_refused_total) or group by (job) (quorate_http_connections)
          or group by (job) (last_over_time(quorate:gateway_job[1d])))
          unless group by (job) (last_over_time(quorate_has_quorum[1d]))
      # 1 from when a site is active until it is a ready standby. A switch ends that at once, and a take-over only with the fail-back.
      - record: quorate:site_was_active
        expr: >
          0 * group by (job, site) (quorate_site_active == 0 and quorate_site_ready == 1
          and on (job, instance) quorate_has_quorum == 1 unless on (job, instance) up == 0)
          or group by (job, site) (quorate_site_active == 1 unless on (job, instance) up == 0)
          or last_over_time(quorate:site_was_active[1d])
      # The members of a site that an operator has given up in a take-over.
      - record: quorate:lost_member
        expr: >
          group by (job, site, name) (quorate_member_standby == 1 and on (job, instance) quorate_has_quorum == 1
          and on (job, site) quorate:site_was_active == 1 unless on (job, instance) up == 0)
      # The name of each node, which lasts while the node is down.
      - record: quorate:node_name
        expr: group by (job, instance, name) (quorate_info) or on (job, instance) last_over_time(quorate:node_name[1d])
      - alert: QuorateNoQuorum
        expr: >
          (sum by (job) (quorate_has_quorum unless on (job, instance) up == 0) or 0 * sum by (job) (up{job=~"quorate.*"})) == 0
          unless on (job) quorate:gateway_job
        for: 5s
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} has a quorum. The cluster commits nothing."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratenoquorum"
      - alert: QuorateNodeDown
        expr: >
          up{job=~"quorate.*"} == 0 unless on (job) quorate:gateway_job
          unless on (job, instance) (quorate:node_name and on (job, name) quorate:lost_member)
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratenodedown"
      - alert: QuorateNodeNotReady
        expr: quorate_ready == 0 and on (job) sum by (job) (quorate_has_quorum unless on (job, instance) up == 0) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready, although its cluster has a quorum. Run quorate health."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratenodenotready"
      - alert: QuorateLoneVoter
        expr: >
          max by (job) (quorate_voters == 1 and quorate_has_quorum == 1
          and (max_over_time(quorate_voters[1d]) > 1 or on (job, instance) count without (member, name) (quorate_member_reachable) > 1)
          unless on (job, instance) up == 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has only one voter. Its loss would stop the cluster, and may lose commands."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratelonevoter"
      # A standby node that returns after a take-over waits for `quorate rejoin --site`. QuorateNodeNotReady covers it.
      - alert: QuorateDiverged
        expr: >
          quorate_diverged == 1 unless on (job, instance) (quorate_info and on (job, name)
          (quorate_member_standby == 1 and on (job, instance) quorate_has_quorum == 1 unless on (job, instance) up == 0))
        labels: {severity: critical}
        annotations:
          summary: "The log of {{ $labels.instance }} contradicts the cluster. Find out which history is the real one before you discard anything."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratediverged"
      - alert: QuorateSplitBrain
        expr: quorate_split_brain == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} hears a second cluster with another history. Stop one with quorate stop --cluster."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratesplitbrain"
      - alert: QuorateRivalHistory
        expr: max by (job) (quorate_rival_history) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} serves, but another history has commands that no recovery has given up. Compare them with quorate status."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoraterivalhistory"
      - alert: QuorateApplyPaused
        expr: quorate_apply_paused == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is paused before an entry. See event Q-1271."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateapplypaused"
      - alert: QuorateTimerFailing
        expr: rate(quorate_timer_failures_total[1m]) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A timer keeps failing on {{ $labels.instance }}. See event Q-1501."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratetimerfailing"
      - alert: QuorateCallFailed
        expr: increase(quorate_calls_given_up_total[10m]) + increase(quorate_call_results_rejected_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gave up a call to another system, or the outcome of one was rejected."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratecallfailed"
      - alert: QuorateCommandPanicked
        expr: >-
          quorate_command_panic_info and ignoring (entry, message)
          (increase(quorate_skipped_entries_total[10m]) > 0)
        labels: {severity: warning}
        annotations:
          summary: "The cluster of {{ $labels.instance }} skipped entry {{ $labels.entry }}: {{ $labels.message }}"
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratecommandpanicked"
      - alert: QuorateQueryPanicked
        expr: increase(quorate_query_panics_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The service panicked on a query on {{ $labels.instance }}. See event Q-1500."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratequerypanicked"
      - alert: QuorateSlowRequest
        expr: quorate_slow_request_seconds and ignoring (kind, request) increase(quorate_slow_requests_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.request }} stalled {{ $labels.instance }} for {{ $value }} s. See event Q-1506."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateslowrequest"
      - alert: QuorateOverloaded
        expr: avg_over_time(quorate_overloaded[2m]) > 0.5
        labels: {severity: warning}
        annotations:
          summary: "Clients send more commands than the service of {{ $labels.instance }} applies."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateoverloaded"
      - alert: QuorateConsumerStalled
        expr: sum without (code) (increase(quorate_events_total{code="Q-1502"}[3m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "No consumer acknowledges the service events of {{ $labels.instance }}."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateconsumerstalled"
      - alert: QuorateEventBacklog
        expr: avg_over_time(quorate_service_events_backlogged[2m]) > 0.5
        labels: {severity: warning}
        annotations:
          summary: "Clients or timers wait for the event handler of {{ $labels.instance }}."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateeventbacklog"
      - alert: QuorateTimersWaiting
        expr: max_over_time(quorate_timers_waiting_seconds[1m]) > 5
        labels: {severity: critical}
        annotations:
          summary: "Due timers wait for room in the event queue of {{ $labels.instance }}. Raise events_max."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratetimerswaiting"
      - alert: QuorateCallsHeld
        expr: quorate_calls_held > 0
        labels: {severity: critical}
        annotations:
          summary: "Calls wait for an operator on {{ $labels.instance }}. Run quorate calls list."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratecallsheld"
      - alert: QuorateStateDisputed
        expr: sum without (code) (increase(quorate_events_total{code="Q-1503"}[3m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The state of {{ $labels.instance }} differs from another node. Start the absent voters."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratestatedisputed"
      - alert: QuorateCoreStalled
        expr: quorate_core_cycle_age_seconds > 1
        for: 5s
        labels: {severity: critical}
        annotations:
          summary: "The core thread of {{ $labels.instance }} does not cycle. The service may hang."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratecorestalled"
      - alert: QuorateControlStalled
        expr: quorate_control_cycle_age_seconds > 5
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "The control thread of {{ $labels.instance }} does not cycle, so the node cannot vote."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratecontrolstalled"
      - alert: QuorateFrequentLeaderChanges
        expr: max by (job) (increase(quorate_leader_changes_total[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} changed its leader more than 3 times in 15 minutes."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratefrequentleaderchanges"
      - alert: QuorateMemberLagging
        expr: >
          quorate_member_lag_bytes > 16 * 1024 * 1024 unless deriv(quorate_member_lag_bytes[1m]) < 0
          unless on (job, name) quorate:lost_member
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.name }} is more than 16 MiB behind the leader."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratememberlagging"
      - alert: QuorateSiteLagging
        expr: max by (job, site) (quorate_site_lag_seconds unless on (job, instance) up == 0) > 5 unless on (job, site) quorate:lost_member
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "Site {{ $labels.site }} is more than 5 s behind. A take-over would lose those commands."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratesitelagging"
      - alert: QuorateSiteNotReady
        expr: max by (job, site) (quorate_site_ready unless on (job, instance) up == 0) == 0 unless on (job, site) quorate:lost_member
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Site {{ $labels.site }} has no current majority. Run quorate site list."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratesitenotready"
      - alert: QuorateSiteSwitchStalled
        expr: max by (job, instance) (quorate_site_active) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees an unfinished site switch. Run quorate site list."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratesiteswitchstalled"
      - alert: QuorateSlowCommits
        expr: histogram_quantile(0.99, rate(quorate_commit_duration_seconds_bucket[5m])) > 0.025
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile of commits on {{ $labels.instance }} is above 25 ms."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateslowcommits"
      - alert: QuorateSlowSyncs
        expr: histogram_quantile(0.99, rate(quorate_sync_duration_seconds_bucket[5m])) > 0.1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile of disk syncs on {{ $labels.instance }} is above 100 ms."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateslowsyncs"
      - alert: QuorateRefusingClients
        expr: rate(quorate_refusals_total{reason=~"back_pressure|no_space|sessions_full"}[1m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing clients: {{ $labels.reason }}."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoraterefusingclients"
      - alert: QuorateNamesSuspended
        expr: quorate_names_suspended > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Session names wait for an operator on {{ $labels.instance }}. Run quorate names keep or quorate names end."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratenamessuspended"
      - alert: QuorateCapacityNearlyFull
        expr: quorate_capacity_used / quorate_capacity_limit > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 80% of {{ $labels.limit }}."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratecapacitynearlyfull"
      - alert: QuorateDiskLow
        expr: quorate_disk_state{state="low"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has little free space."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratedisklow"
      - alert: QuorateDiskUnusable
        expr: quorate_disk_state{state=~"full|stalled"} == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is {{ $labels.state }}."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratediskunusable"
      - alert: QuorateInodesLow
        expr: quorate_disk_free_inodes < 1000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has few free inodes."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateinodeslow"
      - alert: QuorateRetentionFailing
        expr: quorate_retention_failing == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Old log cannot be archived or deleted on {{ $labels.instance }}."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateretentionfailing"
      - alert: QuorateSnapshotFailing
        expr: quorate_snapshot_failing == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Snapshots fail on {{ $labels.instance }}, so its log cannot be deleted."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratesnapshotfailing"
      - alert: QuorateSnapshotNotStored
        expr: >
          sum without (code) (increase(quorate_events_total{code="Q-1157"}[5m]) > 0
          or (quorate_events_total{code="Q-1157"} unless quorate_events_total{code="Q-1157"} offset 5m))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot store the snapshot that it needs to catch up. Check its disk space."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratesnapshotnotstored"
      - alert: QuorateBackupMissed
        expr: >
          time() - max by (job) (max_over_time(quorate_backup_timestamp_seconds[26h])) > 26 * 3600
          and count by (job) (quorate_backup_timestamp_seconds offset 26h)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No node of {{ $labels.job }} has been backed up for 26 hours."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratebackupmissed"
      - alert: QuorateCorruption
        expr: quorate_corrupt_files > 0 or increase(quorate_corruptions_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found corrupt files. Check its disk."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratecorruption"
      - alert: QuorateClockUnsynchronised
        expr: quorate_clock_state{state!="synchronised"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock state of {{ $labels.instance }} is {{ $labels.state }}."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateclockunsynchronised"
      - alert: QuorateClockInaccurate
        expr: quorate_clock_estimated_error_seconds > 0.01 and ignoring (state) quorate_clock_state{state="synchronised"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The estimated clock error of {{ $labels.instance }} is above 10 ms."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateclockinaccurate"
      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 30 days."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratecertificateexpiring"
      - alert: QuorateLocationIncident
        expr: max by (job) (delta(quorate_location_incidents[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A location of {{ $labels.job }} has a new incident. Run quorate location incidents."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratelocationincident"
      - alert: QuorateLocationCodeMissing
        expr: quorate_locations_without_code > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot check out the code of a location. Run quorate doctor there."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratelocationcodemissing"
      - alert: QuorateModulesFailing
        expr: max by (job, location) (quorate_location_modules_failing unless on (job, instance) up == 0) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Modules keep failing. Run quorate location status {{ $labels.location }}"
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratemodulesfailing"
      - alert: QuorateEdgeCodeOutdated
        expr: max by (job, location) (quorate_edge_code_outdated unless on (job, instance) up == 0) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The edge of {{ $labels.location }} lacks its code or has missed a reload. Run quorate doctor."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateedgecodeoutdated"
      - alert: QuorateEdgeAbsent
        expr: max by (job, location) (quorate_edge_connected unless on (job, instance) up == 0) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The edge of {{ $labels.location }} is not connected."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateedgeabsent"
      - alert: QuorateEdgeCopyLagging
        expr: >
          max by (job, location) (quorate_edge_copy_lag_bytes unless on (job, instance) up == 0) > 1048576
          and min by (job, location) (min_over_time(quorate_edge_copy_lag_bytes[5m]))
          > min by (job, location) (min_over_time(quorate_edge_copy_lag_bytes[5m] offset 5m))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The edge of {{ $labels.location }} falls further and further behind the log."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateedgecopylagging"
      - alert: QuorateGatewayDown
        expr: up == 0 and on (job) quorate:gateway_job
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} does not answer scrapes."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorategatewaydown"
      - alert: QuorateGatewayReloadFailed
        expr: quorate_fix_reload_failed == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The FIX gateway {{ $labels.instance }} has refused its changed file, and uses the previous settings."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorategatewayreloadfailed"
      - alert: QuorateFixThrottled
        expr: increase(quorate_fix_throttled_total[5m]) > 0 or increase(quorate_fix_floods_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.counterparty }} has exceeded its throttle at {{ $labels.instance }}."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratefixthrottled"
      - alert: QuorateFixAbsent
        expr: >
          max by (job, counterparty) (quorate_fix_schedule_open unless on (job, instance) up == 0) == 1
          and sum by (job, counterparty) (quorate_fix_logged_on unless on (job, instance) up == 0) == 0
          unless on (job, counterparty) (quorate_fix_counterparty_info and on (group, identity) (
          (quorate_fix_session_suspended == 1 and ignoring (identity) quorate_ready == 1 unless on (job, instance) up == 0)
          * on (job, instance) group_left (group) quorate_info))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.counterparty }} has not been logged on for 10 minutes of an open period."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratefixabsent"
      - alert: QuorateFixLogonRefused
        expr: max by (job, counterparty, text) (quorate_fix_logon_refused unless on (job, instance) up == 0) == 1
        labels: {severity: warning}
        annotations:
          summary: "The Logon to {{ $labels.counterparty }} has failed. {{ $labels.text }}"
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratefixlogonrefused"
      - alert: QuorateFixMessagesLost
        expr: increase(quorate_fix_losses_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "FIX messages of {{ $labels.counterparty }} may be lost. Reconcile its orders."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratefixmessageslost"
      - alert: QuorateFixUnreconciled
        expr: >
          max by (job, identity) (quorate_fix_session_unreconciled == 1
          and ignoring (identity) quorate_ready == 1 unless on (job, instance) up == 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.identity }} may have live orders that the cluster has lost."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratefixunreconciled"
      # It leaves out a counterparty that is suspended, that the cluster's gateways no longer list, or whose schedule is closed.
      - alert: QuorateFixBacklog
        expr: >
          max by (job, identity) (quorate_fix_session_backlog_messages > 0 and quorate_fix_session_logged_on == 0
          and ignoring (identity) quorate_ready == 1 unless on (job, instance) up == 0
          unless quorate_fix_session_suspended == 1
          unless on (job, instance, identity) (
          quorate_fix_session_backlog_messages * on (job, instance) group_left (group) quorate_info
          and on (group) quorate_fix_counterparty_info
          unless on (group, identity) (quorate_fix_counterparty_info unless on (job, instance, counterparty) quorate_fix_schedule_open == 0)))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.identity }} is not logged on, and may lack FIX reports."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratefixbacklog"
      - alert: QuorateOutputLost
        expr: quorate_output_lost_messages > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lacks output messages that no member has."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateoutputlost"
      - alert: QuorateOutputMissing
        expr: >
          quorate_output_missing_messages > quorate_output_lost_messages
          unless increase(quorate_output_filled_messages_total[1m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lacked output messages for 5 minutes."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateoutputmissing"
      - alert: QuorateOutputFailing
        expr: >
          sum without (code) (increase(quorate_events_total{code=~"Q-132[0126]"}[5m]) > 0
          or (quorate_events_total{code=~"Q-132[0126]"} unless quorate_events_total{code=~"Q-132[0126]"} offset 5m))
        labels: {severity: warning}
        annotations:
          summary: "The output files of {{ $labels.instance }} are failing, corrupt or slow. Check its disk."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quorateoutputfailing"
      - alert: QuorateSubscribersStalled
        expr: quorate_subscribers_stalled > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has subscribers that do not read."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratesubscribersstalled"
      # A subscriber that has moved to another node leaves an old position behind, so the best one counts unless it is connected.
      - alert: QuorateSubscriberBehind
        expr: >
          (min by (job, identity, stream) (quorate_subscriber_margin_ratio and quorate_subscriber_connected == 1
          unless on (job, instance) up == 0)
          or max by (job, identity, stream) (quorate_subscriber_margin_ratio unless on (job, instance) up == 0)) < 0.25
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The messages of {{ $labels.stream }} that {{ $labels.identity }} has not read are close to the end of their retention, or beyond it."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratesubscriberbehind"
      - alert: QuorateSubscribersRefused
        expr: sum without (code) (increase(quorate_events_total{code="Q-1330"}[3m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing subscribers. See event Q-1330."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratesubscribersrefused"
      - alert: QuorateMoldFailing
        expr: >
          sum without (code) (increase(quorate_events_total{code=~"Q-1331"}[5m]) > 0
          or (quorate_events_total{code=~"Q-1331"} unless quorate_events_total{code=~"Q-1331"} offset 5m))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot publish over MoldUDP64. See event Q-1331."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratemoldfailing"
      - alert: QuorateHttpGatewayFailing
        expr: >
          sum without (route, status) (rate(quorate_http_responses_total{route=~".*/(commands|queries).*", status=~"429|5.."}[2m]))
          > 0.1 * sum without (route, status) (rate(quorate_http_responses_total{route=~".*/(commands|queries).*"}[2m]))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The HTTP gateway {{ $labels.instance }} fails more than a tenth of its commands and queries."
          runbook: "{{ $externalURL }}/user/manual/how-to/respond-to-alerts.html#quoratehttpgatewayfailing"
