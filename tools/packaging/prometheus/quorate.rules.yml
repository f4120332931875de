# Nodes judge themselves, with the thresholds of their console: quorate_troubles is 1 for a warning, 2 for a failure.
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
        expr: max by (cluster) (quorate_ready) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No node of cluster {{ $labels.cluster }} is ready"
          description: Payments wait. quorate status says why.
      - alert: QuorateNoSpareReplica
        expr: min by (cluster) (quorate_failures_tolerated) < 1 and max by (cluster) (quorate_nodes) > 2
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.cluster }} survives no further failure"
          description: Bring the missing nodes back, and stop no other one.
      - alert: QuorateNoLeader
        expr: quorate_troubles{what=~"no_leader|writes_stall"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has groups without a leader"
          description: Requests wait. Start the missing nodes.
      - alert: QuoratePeerSilent
        expr: quorate_troubles{what="no_answer"} > 0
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
        expr: quorate_troubles{what=~"disk_full|files_fail|log_full|table_full"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no room for writes ({{ $labels.what }})"
          description: Its console says what is full and how to make room.
      - alert: QuorateFills
        expr: quorate_troubles{what=~"descriptors_fill|disk_fills|log_fills|mappings_fill|table_fills"} > 0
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
        expr: quorate_troubles{what=~"replica_damaged|history_missing|replica_diverged|loss_waits"} > 0
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has not got back what it lost"
          description: Start all nodes; quorate status names the entries that are missing.
      - alert: QuorateStoreFails
        expr: quorate_troubles{what="store_fails"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write to the object store"
          description: quorate status shows the last error. Writes stop when the log is full.
      - alert: QuorateRulesUnmet
        expr: quorate_troubles{what=~"outside_residency|copies_wait"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The nodes or stores that {{ $labels.instance }} sees do not meet the rules ({{ $labels.what }})"
          description: quorate status names the node, the store or the missing sites.
      - alert: QuorateBackupOld
        expr: max by (cluster) (quorate_troubles{what="backup_old"}) == 1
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
        expr: quorate_troubles{what=~"core_busy|disk_slow|requests_refused|requests_slow"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not keep up ({{ $labels.what }})"
          description: The page Latency of its console shows where the time goes.
      - alert: QuorateLeadersMove
        expr: quorate_troubles{what="leaders_move"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Leaders keep changing at {{ $labels.instance }}"
          description: Look in its events for a node that comes and goes.
      - alert: QuorateClockOff
        expr: quorate_troubles{what=~"clock_behind|clock_wrong|ledger_ahead"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is wrong ({{ $labels.what }})"
          description: Check the time server with timedatectl.
      - alert: QuorateRegionDown
        expr: quorate_region_up == 0 and on (instance) quorate_troubles{what=~"region_silent|decider_down"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.region }} does not answer {{ $labels.instance }}, or cannot write"
          description: quorate status --bank shows the cause.
      - alert: QuorateMapsDiffer
        expr: quorate_troubles{what=~"map_differs|map_not_taken"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Not all nodes have the map of {{ $labels.instance }} ({{ $labels.what }})"
          description: quorate status --bank names the regions, and quorate status says why a node refuses its file.
      - alert: QuorateRegionsDisagree
        expr: quorate_troubles{what="region_went_back"} > 0
        labels: { severity: critical }
        annotations:
          summary: "Another region has lost payments that {{ $labels.instance }} has posted"
          description: quorate transactions names the region and the time, and quorate reconcile settles the difference.
      - alert: QuorateTransactionStuck
        expr: quorate_troubles{what="transaction_stuck"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Money stays reserved at {{ $labels.instance }}"
          description: quorate transactions names the cluster that has to decide.
      - alert: QuorateCertificateEnds
        expr: quorate_troubles{what="certificate_ends"} == 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "A certificate of {{ $labels.instance }} is about to end"
          description: Run quorate cert renew, and copy the files to the node.
      - alert: QuorateNeedsAttention
        expr: quorate_troubles{what=~"certificate_ends|certificate_not_taken|copy_elsewhere|history_incomplete|keys_differ|keys_missing|node_twice|open_port|plain_taken|settings_not_taken|other"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} needs attention ({{ $labels.what }})"
          description: Its console says what to do.
      - alert: QuorateRestarts
        expr: changes(process_start_time_seconds{job="quorate"}[30m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps restarting"
          description: journalctl -u quorate says why it ends.
      - alert: QuorateVersionsDiffer
        expr: count by (cluster) (count by (cluster, version) (quorate_build_info)) > 1
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "Cluster {{ $labels.cluster }} runs several versions"
          description: Finish the upgrade.
