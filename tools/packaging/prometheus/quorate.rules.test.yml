# promtool test rules quorate.rules.test.yml
# In each case without a comment, nothing fires at the first moment, and the alert at the second.
rule_files: [../chart/files/quorate.rules.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="a"}', values: 1x30 0x30 }
      - { series: 'up{job="quorate",instance="b"}', values: 1x60 }
    promql_expr_test:
      - { eval_time: 32m, expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', exp_samples: [] }
      - { eval_time: 33m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateNodeDown"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'up{job="quorate",cluster="7",instance="a"}', values: 1x30 0x30 }
      - { series: 'up{job="quorate",cluster="7",instance="b"}', values: 1x30 0x30 }
      - { series: 'up{job="quorate",cluster="8"}', values: 1x60 }
    promql_expr_test:
      - { eval_time: 31m, expr: *firing, exp_samples: [] }
      - { eval_time: 32m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateClusterDown"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'up{job="quorate",cluster="7"}', values: 1x30 stale }
      - { series: 'up{job="quorate",cluster="8"}', values: 1x60 }
    promql_expr_test:
      - { eval_time: 31m, expr: *firing, exp_samples: [] }
      - { eval_time: 32m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateClusterDown"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_ready{instance="a"}', values: 0x60 }
      - { series: 'quorate_ready{instance="b"}', values: 1x30 0x30 }
    promql_expr_test:
      - { eval_time: 35m, expr: *firing, exp_samples: [] }
      - { eval_time: 36m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateNoNodeReady"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="descriptors_fill"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 31m, expr: *firing, exp_samples: [] }
      - { eval_time: 32m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateDescriptorsRunOut"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="descriptors_fill"}', values: 0x30 1x30 }
    promql_expr_test:
      - { eval_time: 45m, expr: *firing, exp_samples: [] }
      - { eval_time: 46m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateFills"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="7"}', values: 1x30 0x30 }
      - { series: 'quorate_nodes{cluster="7"}', values: 3x60 }
      - { series: 'quorate_failures_tolerated{cluster="single"}', values: 0x60 }
      - { series: 'quorate_nodes{cluster="single"}', values: 1x60 }
    promql_expr_test:
      - { eval_time: 40m, expr: *firing, exp_samples: [] }
      - { eval_time: 41m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateNoSpareReplica"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="no_leader"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 31m, expr: *firing, exp_samples: [] }
      - { eval_time: 32m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateNoLeader"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="no_answer"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 35m, expr: *firing, exp_samples: [] }
      - { eval_time: 36m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoratePeerSilent"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="core_stuck"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 30m, expr: *firing, exp_samples: [] }
      - { eval_time: 31m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateCoreStuck"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="disk_full"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 31m, expr: *firing, exp_samples: [] }
      - { eval_time: 32m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateFull"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="disk_fills"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 45m, expr: *firing, exp_samples: [] }
      - { eval_time: 46m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateFills"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_disk_free_bytes', values: 1000x360 1000-3x300 }
    promql_expr_test:
      - { eval_time: 360m, expr: *firing, exp_samples: [] }
      - { eval_time: 620m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateDiskFillsFast"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="replica_damaged"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 45m, expr: *firing, exp_samples: [] }
      - { eval_time: 46m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateDamaged"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="store_fails"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 45m, expr: *firing, exp_samples: [] }
      - { eval_time: 46m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateStoreFails"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="backup_old"}', values: 0x30 1x30 }
    promql_expr_test:
      - { eval_time: 35m, expr: *firing, exp_samples: [] }
      - { eval_time: 36m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateBackupOld"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="backup_old",instance="a"}', values: 0x30 2x1 stale }
      - { series: 'quorate_troubles{what="backup_old",instance="b"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 32m, expr: *firing, exp_samples: [] }
      - { eval_time: 33m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateBackupStopped"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_stage_seconds_bucket{stage="log_write",le="0.1"}', values: 0+100x30 3090+90x30 }
      - { series: 'quorate_stage_seconds_bucket{stage="log_write",le="0.25"}', values: 0+100x61 }
      - { series: 'quorate_stage_seconds_bucket{stage="log_write",le="+Inf"}', values: 0+100x61 }
    promql_expr_test:
      - { eval_time: 30m, expr: *firing, exp_samples: [] }
      - { eval_time: 50m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateDiskSlow"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="outside_residency"}', values: 0x30 1x30 }
    promql_expr_test:
      - { eval_time: 31m, expr: *firing, exp_samples: [] }
      - { eval_time: 32m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateRulesUnmet"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="core_busy"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 40m, expr: *firing, exp_samples: [] }
      - { eval_time: 41m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateSlow"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="leaders_move"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 35m, expr: *firing, exp_samples: [] }
      - { eval_time: 36m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateLeadersMove"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="clock_behind"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 45m, expr: *firing, exp_samples: [] }
      - { eval_time: 46m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateClockOff"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="certificate_ends"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 35m, expr: *firing, exp_samples: [] }
      - { eval_time: 36m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateCertificateEnds"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="certificate_ends"}', values: 0x30 1x30 }
    promql_expr_test:
      - { eval_time: 45m, expr: *firing, exp_samples: [] }
      - { eval_time: 46m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateNeedsAttention"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'process_start_time_seconds{job="quorate"}', values: 1x5 2x5 3x5 4x5 }
    promql_expr_test:
      - { eval_time: 17m, expr: *firing, exp_samples: [] }
      - { eval_time: 18m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateRestarts"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_build_info{version="1"}', values: 1x1500 }
      - { series: 'quorate_build_info{version="2"}', values: 1x1500 }
    promql_expr_test:
      - { eval_time: 1430m, expr: *firing, exp_samples: [] }
      - { eval_time: 1450m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateVersionsDiffer"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_region_up{region="us"}', values: 1x30 0x30 }
      - { series: 'quorate_region_up{region="jp"}', values: 1x60 }
      - { series: 'quorate_troubles{what="region_silent"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 30m, expr: *firing, exp_samples: [] }
      - { eval_time: 31m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateRegionDown"}', value: 1 }] }
      - { eval_time: 31m, expr: 'count by (region) (ALERTS)', exp_samples: [{ labels: '{region="us"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="map_not_taken"}', values: 0x30 1x30 }
    promql_expr_test:
      - { eval_time: 45m, expr: *firing, exp_samples: [] }
      - { eval_time: 46m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateMapsDiffer"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="region_went_back"}', values: 0x30 2x30 }
    promql_expr_test:
      - { eval_time: 30m, expr: *firing, exp_samples: [] }
      - { eval_time: 31m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateRegionsDisagree"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="transaction_stuck"}', values: 0x30 1x30 }
    promql_expr_test:
      - { eval_time: 35m, expr: *firing, exp_samples: [] }
      - { eval_time: 36m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateTransactionStuck"}', value: 1 }] }
  # A warning holds while its trouble swings between warning and failure.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="backup_old"}', values: 1 2 1 2 1 2 1 2 }
    promql_expr_test:
      - { eval_time: 6m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateBackupOld"}', value: 1 }] }
  # Two kinds take turns.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="no_leader"}', values: 1 0 }
      - { series: 'quorate_troubles{what="writes_stall"}', values: 0 1 }
    promql_expr_test:
      - { eval_time: 1m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateNoLeader"}', value: 1 }] }
  # Two kinds take turns.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="disk_full"}', values: 1 0 }
      - { series: 'quorate_troubles{what="files_fail"}', values: 0 1 }
    promql_expr_test:
      - { eval_time: 1m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateFull"}', value: 1 }] }
  # Two kinds take turns.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="outside_residency"}', values: 1 0 }
      - { series: 'quorate_troubles{what="copies_wait"}', values: 0 1 }
    promql_expr_test:
      - { eval_time: 1m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateRulesUnmet"}', value: 1 }] }
  # Two kinds take turns.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="replica_damaged"}', values: 1x7 0x8 }
      - { series: 'quorate_troubles{what="history_missing"}', values: 0x7 1x8 }
    promql_expr_test:
      - { eval_time: 15m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateDamaged"}', value: 1 }] }
  # Two kinds take turns.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="core_busy"}', values: 1x7 0x8 }
      - { series: 'quorate_troubles{what="requests_slow"}', values: 0x7 1x8 }
    promql_expr_test:
      - { eval_time: 10m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateSlow"}', value: 1 }] }
  # Two kinds take turns.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="clock_wrong"}', values: 1x7 0x8 }
      - { series: 'quorate_troubles{what="ledger_ahead"}', values: 0x7 1x8 }
    promql_expr_test:
      - { eval_time: 15m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateClockOff"}', value: 1 }] }
  # Two kinds take turns.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="map_differs"}', values: 1x7 0x8 }
      - { series: 'quorate_troubles{what="map_not_taken"}', values: 0x7 1x8 }
    promql_expr_test:
      - { eval_time: 15m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateMapsDiffer"}', value: 1 }] }
  # A scrape fails.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="store_fails"}', values: 1x7 stale 1x8 }
    promql_expr_test:
      - { eval_time: 15m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateStoreFails"}', value: 1 }] }
  # A node is away for a restart.
  - interval: 1m
    input_series:
      - { series: 'quorate_build_info{version="1"}', values: 1x700 stale _x5 1x800 }
      - { series: 'quorate_build_info{version="2"}', values: 1x1500 }
    promql_expr_test:
      - { eval_time: 1450m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateVersionsDiffer"}', value: 1 }] }
  # No rule names this kind.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="of_a_later_version"}', values: 1x20 }
    promql_expr_test:
      - { eval_time: 15m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateNeedsAttention"}', value: 1 }] }
  # Each phase is too short for its own alert.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="disk_fills"}', values: 1x11 0x11 1x11 0x11 1x11 0x11 }
      - { series: 'quorate_troubles{what="log_fills"}', values: 0x11 1x11 0x11 1x11 0x11 1x11 }
    promql_expr_test:
      - { eval_time: 60m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateFlaps"}', value: 2 }] }
  # The age of the backup swings around the threshold of the warning.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="backup_old"}', values: 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 }
    promql_expr_test:
      - { eval_time: 12m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateFlaps"}', value: 1 }] }
  # A node answers every second scrape, and another is ready for every second.
  - interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="a"}', values: 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 }
      - { series: 'up{job="quorate",instance="b"}', values: 1x16 }
      - { series: 'quorate_ready{instance="b"}', values: 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 }
    promql_expr_test:
      - { eval_time: 12m, expr: *firing, exp_samples: [{ labels: '{alertname="QuorateFlaps"}', value: 2 }] }
  # A few short troubles are no alert.
  - interval: 1m
    input_series:
      - { series: 'quorate_troubles{what="no_answer"}', values: 0x40 1 0x3 1 0x3 1 0x20 }
    promql_expr_test:
      - { eval_time: 60m, expr: *firing, exp_samples: [] }
