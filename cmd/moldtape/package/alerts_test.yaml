# Run these tests with: promtool test rules alerts*_test.yaml
# Each case is one instance. A test lists all alerts that fire, so the other instances must stay quiet.
# Time begins at 0, and the series have one value a minute unless the test sets an interval.
rule_files: [alerts.yaml]
tests:
  - name: A node is down, or restarts often
    interval: 1m
    input_series:
      - {series: 'up{instance="down",job="moldtape"}', values: 1 0x10}
      - {series: 'up{instance="one-scrape",job="moldtape"}', values: 1 1 1 1 0 1}
      - {series: 'up{instance="other-job",job="other"}', values: 0x10}
      - {series: 'moldtape_start_time_seconds{instance="loop"}', values: 0 50 _ 170 230}
      - {series: 'moldtape_start_time_seconds{instance="upgrade"}', values: 0 0 110 110 110}
    promql_expr_test:
      - eval_time: 4m
        expr: &firing count by (alertname, instance) (ALERTS{alertstate="firing", instance!=""})
        exp_samples:
          - {labels: '{alertname="MoldtapeDown",instance="down"}', value: 1}
          - {labels: '{alertname="MoldtapeRestarting",instance="loop"}', value: 1}

  - name: Prometheus has no job for moldtape
    promql_expr_test:
      - eval_time: 2m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="MoldtapeDown"}', value: 1}

  - name: A loss fires for 15 minutes, also around a restart
    interval: 1m
    input_series:
      - {series: 'moldtape_last_loss_timestamp_seconds{instance="plain",channel="c"}', values: 0x29 1790x30}
      - {series: 'moldtape_last_loss_timestamp_seconds{instance="first-scrape",channel="c"}', values: _x30 1790x30}
      - {series: 'moldtape_last_loss_timestamp_seconds{instance="then-restart",channel="c"}', values: 0x29 1790 0x30}
      - {series: 'moldtape_last_loss_timestamp_seconds{instance="old",channel="c"}', values: 1x30 stale 1x30}
      - {series: 'moldtape_last_loss_timestamp_seconds{instance="never",channel="c"}', values: 0x60}
    promql_expr_test:
      - eval_time: 35m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeMessagesLost",instance="plain"}', value: 1}
          - {labels: '{alertname="MoldtapeMessagesLost",instance="first-scrape"}', value: 1}
          - {labels: '{alertname="MoldtapeMessagesLost",instance="then-restart"}', value: 1}
      - eval_time: 46m
        expr: *firing
        exp_samples: []

  - name: A feed that stops fires for an hour, unless its session has ended
    interval: 1m
    input_series:
      - {series: 'moldtape_degraded{instance="cut",channel="c",reason="no_packets"}', values: 0x9 1x90}
      - {series: 'moldtape_packets_total{instance="cut",channel="c"}', values: 0+9x9 81x90}
      - {series: 'moldtape_degraded{instance="cut-restart",channel="c",reason="no_packets"}', values: 0x9 1x90}
      - {series: 'moldtape_packets_total{instance="cut-restart",channel="c"}', values: 0+9x9 0x90}
      - {series: 'moldtape_degraded{instance="cut-next-session",channel="c",reason="no_packets"}', values: 0x9 1x90}
      - {series: 'moldtape_packets_total{instance="cut-next-session",channel="c"}', values: 0+9x9 81x90}
      - {series: 'moldtape_channel_state{instance="cut-next-session",channel="c",state="ended"}', values: 1x4 0x95}
      - {series: 'moldtape_degraded{instance="ended",channel="c",reason="no_packets"}', values: 0x100}
      - {series: 'moldtape_packets_total{instance="ended",channel="c"}', values: 0+9x9 81x90}
      - {series: 'moldtape_degraded{instance="ended-restart",channel="c",reason="no_packets"}', values: 0x14 1x85}
      - {series: 'moldtape_packets_total{instance="ended-restart",channel="c"}', values: 0+9x9 81x4 0x85}
      - {series: 'moldtape_channel_state{instance="ended-restart",channel="c",state="ended"}', values: 0x9 1x4 0x85}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeFeedSilent",instance="cut"}', value: 1}
          - {labels: '{alertname="MoldtapeFeedSilent",instance="cut-restart"}', value: 1}
          - {labels: '{alertname="MoldtapeFeedSilent",instance="cut-next-session"}', value: 1}
      - eval_time: 80m
        expr: *firing
        exp_samples: []

  - name: Within its hours, a silent feed alerts until the close, also if it never began
    interval: 1m
    input_series:
      - {series: 'moldtape_degraded{instance="never",channel="c",reason="no_packets"}', values: 0x9 1x79 0x10}
      - {series: 'moldtape_packets_total{instance="never",channel="c"}', values: 0x100}
      - {series: 'moldtape_trading{instance="never",channel="c"}', values: 0x9 1x79 0x10}
      - {series: 'moldtape_degraded{instance="sending",channel="c",reason="no_packets"}', values: 0x100}
      - {series: 'moldtape_trading{instance="sending",channel="c"}', values: 1x100}
    promql_expr_test:
      - eval_time: 85m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeFeedSilent",instance="never"}', value: 1}
      - eval_time: 95m
        expr: *firing
        exp_samples: []

  - name: Packets lack the time of their switch
    interval: 1m
    input_series:
      - {series: 'moldtape_line_inexact_packets_total{instance="one",channel="c",line="A"}', values: 0x27 1x2}
      - {series: 'moldtape_line_inexact_packets_total{instance="back",channel="c",line="A"}', values: 0+100x20 2000x9}
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeTimesInexact",instance="one"}', value: 1}

  - name: Others send on a line
    interval: 1m
    input_series:
      - {series: 'moldtape_degraded_seconds_total{instance="brief",channel="c",reason="unknown_sender"}', values: 0x25 10x5}
      - {series: 'moldtape_degraded_seconds_total{instance="old",channel="c",reason="unknown_sender"}', values: 10x30}
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeUnknownSender",instance="brief"}', value: 1}

  - name: The disk fills, and the sawtooth of the journal does not count
    interval: 5m
    input_series:
      - {series: 'moldtape_disk_free_bytes{instance="filling"}', values: 1000-2x72}
      - {series: 'moldtape_disk_reserve_bytes{instance="filling"}', values: 100x72}
      - {series: 'moldtape_storage_up{instance="filling",channel="c"}', values: 1x72}
      - {series: 'moldtape_disk_free_bytes{instance="slow"}', values: 9000-2x72}
      - {series: 'moldtape_disk_reserve_bytes{instance="slow"}', values: 100x72}
      - {series: 'moldtape_storage_up{instance="slow",channel="c"}', values: 1x72}
      # A forecast without the maximum would fire for this series.
      - series: 'moldtape_disk_free_bytes{instance="sawtooth"}'
        values: 900-60x11 900-60x11 900-60x11 900-60x11 900-60x11 900-60x11
      - {series: 'moldtape_disk_reserve_bytes{instance="sawtooth"}', values: 100x72}
      - {series: 'moldtape_storage_up{instance="sawtooth",channel="c"}', values: 1x72}
    promql_expr_test:
      - eval_time: 355m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeDiskFilling",instance="filling"}', value: 1}

  - name: A statement or a timestamp is 26 hours old or has never existed
    interval: 5m
    input_series:
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="daily"}', values: 1x287 86400x48}
      - {series: 'moldtape_evidence_stamped_timestamp_seconds{instance="daily"}', values: 1x287 86400x48}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="tsa-down"}', values: 1x287 86400x48}
      - {series: 'moldtape_evidence_stamped_timestamp_seconds{instance="tsa-down"}', values: 1x336}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="restart"}', values: 1x322 stale 1x12}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="old-at-first-scrape"}', values: _x320 1x16}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="never"}', values: 0x336}
      - {series: 'moldtape_evidence_stamped_timestamp_seconds{instance="never"}', values: 0x336}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="deleted"}', values: 1x287 86400x20 0x27}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="new"}', values: _x60 0x276}
      - {series: 'moldtape_start_time_seconds{instance="unused"}', values: 1x336}
    promql_expr_test:
      - eval_time: 25h55m
        expr: *firing
        exp_samples: []
      - eval_time: 26h57m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeNotStamping",instance="tsa-down"}', value: 1}
          - {labels: '{alertname="MoldtapeNotSigning",instance="restart"}', value: 1}
          - {labels: '{alertname="MoldtapeNotSigning",instance="old-at-first-scrape"}', value: 1}
          - {labels: '{alertname="MoldtapeNotSigning",instance="never"}', value: 1}
          - {labels: '{alertname="MoldtapeNotStamping",instance="never"}', value: 1}
          - {labels: '{alertname="MoldtapeNotSigning",instance="deleted"}', value: 1}

  - name: A problem fires if it lasts, also across a restart, and one disk fires once
    interval: 1m
    input_series:
      - {series: 'moldtape_problem{instance="failed",channel="c",kind="failed"}', values: 1x20}
      - {series: 'moldtape_problem{instance="not_storing",channel="c",kind="not_storing"}', values: 1x20}
      - {series: 'moldtape_problem{instance="disk_slow",channel="c",kind="disk_slow"}', values: 1x20}
      - {series: 'moldtape_problem{instance="not_sealing",channel="c",kind="not_sealing"}', values: 1x20}
      - {series: 'moldtape_problem{instance="upload_failing",channel="c",kind="upload_failing"}', values: 1x20}
      - {series: 'moldtape_problem{instance="upload_behind",channel="c",kind="upload_behind"}', values: 1x20}
      - {series: 'moldtape_cause{instance="lagging",kind="lagging"}', values: 1x20}
      - {series: 'moldtape_cause{instance="line_silent",kind="line_silent"}', values: 1x20}
      - {series: 'moldtape_problem{instance="line_conflict",channel="c",kind="line_conflict"}', values: 1x20}
      - {series: 'moldtape_problem{instance="session_limit",channel="c",kind="session_limit"}', values: 1x20}
      - {series: 'moldtape_cause{instance="request_server",kind="request_server"}', values: 1x20}
      - {series: 'moldtape_cause{instance="quota",kind="quota"}', values: 1x20}
      - {series: 'moldtape_cause{instance="quota_low",kind="quota_low"}', values: 1x20}
      - {series: 'moldtape_problem{instance="host_drops",channel="c",kind="host_drops"}', values: 1x20}
      - {series: 'moldtape_problem{instance="clock",channel="c",kind="clock"}', values: 1x20}
      - {series: 'moldtape_problem{instance="statements",channel="c",kind="statements"}', values: 1x20}
      - {series: 'moldtape_problem{instance="disk_low",channel="c",kind="disk_low"}', values: 1x20}
      - {series: 'moldtape_problem{instance="limits_wait",channel="c",kind="limits_wait"}', values: 1x20}
      - {series: 'moldtape_problem{instance="archive_unreadable",channel="c",kind="archive_unreadable"}', values: 1x20}
      - {series: 'moldtape_problem{instance="damaged",channel="c",kind="damaged"}', values: 1x20}
      - {series: 'moldtape_problem{instance="in_doubt",channel="c",kind="in_doubt"}', values: 1x20}
      - {series: 'moldtape_problem{instance="hours_unproved",channel="c",kind="hours_unproved"}', values: 1x20}
      - {series: 'moldtape_problem{instance="messages_lost",channel="c",kind="messages_lost"}', values: 1x20}
      - {series: 'moldtape_cause{instance="line_lossy",kind="line_lossy"}', values: 1x20}
      - {series: 'moldtape_cause{instance="reload",kind="reload"}', values: 1x20}
      - {series: 'moldtape_cause{instance="unresolved",kind="unresolved"}', values: 1x20}
      - {series: 'moldtape_cause{instance="peer_feed",kind="peer_feed"}', values: 1x20}
      - {series: 'moldtape_problem{instance="not_storing",channel="d",kind="not_storing"}', values: 1x20}
      - {series: 'moldtape_problem{instance="restart",channel="c",kind="messages_lost"}', values: 1x15 stale 1x3}
      - {series: 'moldtape_problem{instance="repaired",channel="c",kind="messages_lost"}', values: 1x16 stale}
      - {series: 'moldtape_problem{instance="booted",channel="c",kind="clock"}', values: _x15 1x5}
      - {series: 'moldtape_problem{instance="outage",channel="c",kind="upload_failing"}', values: _x10 1x10}
      - {series: 'moldtape_problem{instance="brief",channel="c",kind="line_conflict"}', values: _x20 1}
      - {series: 'moldtape_cause{instance="burst",kind="line_lossy"}', values: _x18 1x2}
      - {series: 'moldtape_problem{instance="gaps",channel="c",kind="gap"}', values: 1x20}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeChannelFailed",instance="failed"}', value: 1}
          - {labels: '{alertname="MoldtapeNotStoring",instance="not_storing"}', value: 1}
          - {labels: '{alertname="MoldtapeNotStoring",instance="disk_slow"}', value: 1}
          - {labels: '{alertname="MoldtapeNotSealing",instance="not_sealing"}', value: 1}
          - {labels: '{alertname="MoldtapeNotUploading",instance="upload_failing"}', value: 1}
          - {labels: '{alertname="MoldtapeNotUploading",instance="upload_behind"}', value: 1}
          - {labels: '{alertname="MoldtapeLagging",instance="lagging"}', value: 1}
          - {labels: '{alertname="MoldtapeLineSilent",instance="line_silent"}', value: 1}
          - {labels: '{alertname="MoldtapeLinesDiffer",instance="line_conflict"}', value: 1}
          - {labels: '{alertname="MoldtapeTooManySessions",instance="session_limit"}', value: 1}
          - {labels: '{alertname="MoldtapeRequestServerUnusable",instance="request_server"}', value: 1}
          - {labels: '{alertname="MoldtapeQuotaSpent",instance="quota"}', value: 1}
          - {labels: '{alertname="MoldtapeQuotaLow",instance="quota_low"}', value: 1}
          - {labels: '{alertname="MoldtapeHostDrops",instance="host_drops"}', value: 1}
          - {labels: '{alertname="MoldtapeClockUnsynchronized",instance="clock"}', value: 1}
          - {labels: '{alertname="MoldtapeStatementsBroken",instance="statements"}', value: 1}
          - {labels: '{alertname="MoldtapeDiskLow",instance="disk_low"}', value: 1}
          - {labels: '{alertname="MoldtapeLimitsWait",instance="limits_wait"}', value: 1}
          - {labels: '{alertname="MoldtapeArchiveUnreadable",instance="archive_unreadable"}', value: 1}
          - {labels: '{alertname="MoldtapeArchiveDamaged",instance="damaged"}', value: 1}
          - {labels: '{alertname="MoldtapeRecordingInDoubt",instance="in_doubt"}', value: 1}
          - {labels: '{alertname="MoldtapeHoursUnproved",instance="hours_unproved"}', value: 1}
          - {labels: '{alertname="MoldtapeHolesRemain",instance="messages_lost"}', value: 1}
          - {labels: '{alertname="MoldtapeLineLossy",instance="line_lossy"}', value: 1}
          - {labels: '{alertname="MoldtapeConfiguration",instance="reload"}', value: 1}
          - {labels: '{alertname="MoldtapeConfiguration",instance="unresolved"}', value: 1}
          - {labels: '{alertname="MoldtapeConfiguration",instance="peer_feed"}', value: 1}
          - {labels: '{alertname="MoldtapeHolesRemain",instance="restart"}', value: 1}

  - name: One interface or peer fires once, and is named
    interval: 1m
    input_series:
      - {series: 'moldtape_cause{instance="cable",kind="interface_down",cause="interface eth2"}', values: 200x10}
      - {series: 'moldtape_cause{instance="peer",kind="peer",cause="peer tape2"}', values: 200x10}
      - {series: 'moldtape_cause{instance="only",kind="interface_down",cause="interface eth2"}', values: 2x10}
      - {series: 'moldtape_cause{instance="only",kind="no_packets",cause="interface eth2"}', values: 2x10}
      - {series: 'moldtape_degraded{instance="only",channel="c",reason="no_packets"}', values: 1x10}
      - {series: 'moldtape_degraded{instance="only",channel="d",reason="no_packets"}', values: 1x10}
      - {series: 'moldtape_trading{instance="only",channel="c"}', values: 1x10}
      - {series: 'moldtape_trading{instance="only",channel="d"}', values: 1x10}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeLineSilent",instance="cable"}', value: 1}
          - {labels: '{alertname="MoldtapePeerUnusable",instance="peer"}', value: 1}
          - {labels: '{alertname="MoldtapeFeedSilent",instance="only"}', value: 1}
    alert_rule_test:
      - eval_time: 10m
        alertname: MoldtapeFeedSilent
        exp_alerts:
          - exp_labels: {instance: only, severity: critical}
            exp_annotations:
              summary: only receives nothing on 2 of its channels, although they should send. Check interface eth2.
              action: Check the interface, the route and the sender; `journalctl -u moldtape` has a diagnosis.
