# Nodes judge themselves, with the thresholds of their console: quorate_troubles is 1 for a warning, 2 for a failure.
# `for` starts again whenever its expression is false or changes a label. So a warning also holds during a failure,
# kinds that take turns are joined, last_over_time bridges a failed scrape, and QuorateFlaps finds what comes and goes.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Start it again; journalctl -u quorate says why it ended.
      # No node reports a total outage, so these two alerts cannot rely on quorate_troubles.
      - alert: QuorateClusterDown
        # The second line covers targets that service discovery has dropped.
        expr: >-
          max by (cluster) (up{job="quorate"}) == 0
          or (max by (cluster) (max_over_time(up{job="quorate"}[1d])) unless max by (cluster) (up{job="quorate"}))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of cluster {{ $labels.cluster }} answers"
          description: Payments have stopped, unless only Prometheus is cut off. Start the nodes.
      - alert: QuorateNoNodeReady
        expr: max by (cluster) (last_over_time(quorate_ready[2m])) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No node of cluster {{ $labels.cluster }} is ready"
          description: Payments wait. quorate status says why.
      - alert: QuorateNoSpareReplica
        expr: >-
          min by (cluster) (last_over_time(quorate_failures_tolerated[2m])) < 1
          and max by (cluster) (last_over_time(quorate_nodes[2m])) > 2
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.cluster }} survives no further failure"
          description: Bring the missing nodes back, and stop no other one.
      - alert: QuorateNoLeader
        expr: max without (what) (quorate_troubles{what=~"no_leader|writes_stall"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has groups without a leader"
          description: Requests wait. Start the missing nodes.
      - alert: QuoratePeerSilent
        expr: last_over_time(quorate_troubles{what="no_answer"}[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not hear all nodes"
          description: quorate_peer_up names them. Check their processes and the network.
      - alert: QuorateCoreStuck
        expr: quorate_troubles{what="core_stuck"} > 0
        labels: { severity: critical }
        annotations:
          summary: "A core of {{ $labels.instance }} stands still"
          description: Restart the node, and look for a hanging disk in dmesg.
      - alert: QuorateFull
        expr: max without (what) (quorate_troubles{what=~"disk_full|files_fail|log_full|table_full"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no room for writes"
          description: Its console says what is full and how to make room.
      - alert: QuorateFills
        expr: last_over_time(quorate_troubles{what=~"descriptors_fill|disk_fills|log_fills|mappings_fill|table_fills"}[2m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is running out of room ({{ $labels.what }})"
          description: Its console says what fills and how to make room.
      - alert: QuorateDescriptorsRunOut
        expr: quorate_troubles{what="descriptors_fill"} == 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no file descriptors left"
          description: Look for a client that leaks connections, or raise LimitNOFILE.
      - alert: QuorateDiskFillsFast
        expr: predict_linear(quorate_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"
          description: Enlarge the disk.
      - alert: QuorateDamaged
        expr: max without (what) (last_over_time(quorate_troubles{what=~"replica_damaged|history_missing|store_damaged|replica_diverged|loss_waits"}[2m])) > 0
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has not got back what it lost"
          description: Start all nodes; quorate status names the entries that are missing.
      - alert: QuorateStoreFails
        expr: last_over_time(quorate_troubles{what="store_fails"}[2m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write to the object store"
          description: quorate status shows the last error. Writes stop when the log is full.
      - alert: QuorateRulesUnmet
        expr: max without (what) (quorate_troubles{what=~"outside_residency|copies_wait"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The nodes or stores that {{ $labels.instance }} sees do not meet the rules"
          description: quorate status names the node, the store or the missing sites.
      - alert: QuorateBackupOld
        expr: max by (cluster) (last_over_time(quorate_troubles{what="backup_old"}[2m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The backup of cluster {{ $labels.cluster }} lags, or is not turned on"
          description: quorate status says whether the store, a group or the level is the cause.
      - alert: QuorateBackupStopped
        expr: max by (cluster) (quorate_troubles{what="backup_old"}) == 2
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The backup of cluster {{ $labels.cluster }} has stopped"
          description: A disaster would lose the last quorate_backup_age_seconds. quorate status says why.
      - alert: QuorateDiskSlow
        expr: histogram_quantile(0.99, rate(quorate_stage_seconds_bucket{stage="log_write"}[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} takes over 100 ms for 1 % of writes"
          description: Look for the device in dmesg, and for other programs that use it.
      - alert: QuorateSlow
        expr: max without (what) (last_over_time(quorate_troubles{what=~"core_busy|disk_slow|requests_refused|requests_slow"}[2m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not keep up"
          description: The page Latency of its console shows where the time goes.
      - alert: QuorateLeadersMove
        expr: last_over_time(quorate_troubles{what="leaders_move"}[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Leaders keep changing at {{ $labels.instance }}"
          description: Look in its events for a node that comes and goes.
      - alert: QuorateClockOff
        expr: max without (what) (last_over_time(quorate_troubles{what=~"clock_behind|clock_wrong|ledger_ahead"}[2m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is wrong"
          description: Check the time server with timedatectl.
      - alert: QuorateRegionDown
        expr: quorate_region_up == 0 and on (instance) quorate_troubles{what=~"region_silent|decider_down"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.region }} does not answer {{ $labels.instance }}, or cannot write"
          description: quorate status --bank shows the cause.
      - alert: QuorateMapsDiffer
        expr: max without (what) (last_over_time(quorate_troubles{what=~"map_differs|map_not_taken"}[2m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Not all nodes have the map of {{ $labels.instance }}"
          description: quorate status --bank names the regions, and quorate status says why a node refuses its file.
      - alert: QuorateRegionsDisagree
        expr: quorate_troubles{what="region_went_back"} > 0
        labels: { severity: critical }
        annotations:
          summary: "Another region has lost payments that {{ $labels.instance }} has posted"
          description: quorate payments transactions names the region and the time, and quorate payments reconcile settles the difference.
      - alert: QuorateTransactionStuck
        expr: last_over_time(quorate_troubles{what="transaction_stuck"}[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Money stays reserved at {{ $labels.instance }}"
          description: quorate payments transactions names the cluster that has to decide.
      - alert: QuorateCertificateEnds
        expr: last_over_time(quorate_troubles{what="certificate_ends"}[2m]) == 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "A certificate of {{ $labels.instance }} is about to end"
          description: Run quorate cert renew, and copy the files to the node.
      - alert: QuorateNeedsAttention
        # This covers every kind that has no warning of its own, also those of later versions.
        expr: last_over_time(quorate_troubles{what!~"backup_old|clock_behind|clock_wrong|copies_wait|core_busy|core_stuck|decider_down|descriptors_fill|disk_fills|disk_full|disk_slow|files_fail|history_missing|leaders_move|ledger_ahead|log_fills|log_full|loss_waits|map_differs|map_not_taken|mappings_fill|no_answer|no_leader|outside_residency|region_silent|region_went_back|replica_damaged|replica_diverged|requests_refused|requests_slow|store_damaged|store_fails|table_fills|table_full|transaction_stuck|writes_stall"}[2m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} needs attention ({{ $labels.what }})"
          description: Its console says what to do.
      - alert: QuorateFlaps
        # Something was wrong at least twice in the last hour, and for about a quarter of it.
        expr: >-
          changes(quorate_troubles[1h]) >= 4 and avg_over_time(quorate_troubles[1h]) >= 0.25
          or label_replace(changes(up{job="quorate"}[1h]) >= 4 and avg_over_time(up{job="quorate"}[1h]) <= 0.75, "what", "down", "", "")
          or label_replace(changes(quorate_ready[1h]) >= 4 and avg_over_time(quorate_ready[1h]) <= 0.75, "what", "not_ready", "", "")
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A trouble of {{ $labels.instance }} comes and goes ({{ $labels.what }})"
          description: The events in its console show when it began and ended.
      - alert: QuorateRestarts
        expr: changes(process_start_time_seconds{job="quorate"}[30m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps restarting"
          description: journalctl -u quorate says why it ends.
      - alert: QuorateVersionsDiffer
        expr: count by (cluster) (count by (cluster, version) (last_over_time(quorate_build_info[15m]))) > 1
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "Cluster {{ $labels.cluster }} runs several versions"
          description: Finish the upgrade.
