# Run these tests with: promtool test rules alerts*_test.yaml
# Each case is one instance. A test lists all alerts that fire, so the other instances must stay quiet.
# Time begins at 0, and the series have one value a minute unless the test sets an interval.
rule_files: [alerts.yaml]
tests:
  - name: A node is down, restarts often, or has a failed channel
    interval: 1m
    input_series:
      - {series: 'up{instance="down",job="moldtape"}', values: 1 0x10}
      - {series: 'up{instance="one-scrape",job="moldtape"}', values: 1 1 1 1 0 1}
      - {series: 'up{instance="other-job",job="other"}', values: 0x10}
      - {series: 'moldtape_start_time_seconds{instance="loop"}', values: 0 50 _ 170 230}
      - {series: 'moldtape_start_time_seconds{instance="upgrade"}', values: 0 0 110 110 110}
      - {series: 'moldtape_channel_state{instance="failed",channel="c",state="failed"}', values: 0 1x10}
      - {series: 'moldtape_channel_state{instance="ended",channel="c",state="ended"}', values: 0 1x10}
    promql_expr_test:
      - eval_time: 4m
        expr: &firing count by (alertname, instance) (ALERTS{alertstate="firing", instance!=""})
        exp_samples:
          - {labels: '{alertname="MoldtapeDown",instance="down"}', value: 1}
          - {labels: '{alertname="MoldtapeRestarting",instance="loop"}', value: 1}
          - {labels: '{alertname="MoldtapeChannelFailed",instance="failed"}', value: 1}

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

  - name: Holes stay visible until they are repaired
    interval: 1m
    input_series:
      - {series: 'moldtape_missing_messages{instance="hole",channel="c"}', values: 7x60}
      - {series: 'moldtape_missing_messages{instance="restart",channel="c"}', values: 7x54 stale _ 7x5}
      - {series: 'moldtape_missing_messages{instance="repaired",channel="c"}', values: 7x55 0x5}
    promql_expr_test:
      - eval_time: 1h
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeHolesRemain",instance="hole"}', value: 1}
          - {labels: '{alertname="MoldtapeHolesRemain",instance="restart"}', value: 1}

  - name: A doubt fires without a hole, and a hole does not fire twice
    interval: 1m
    input_series:
      - {series: 'moldtape_recordings{instance="join",channel="c",verdict="unverified"}', values: 1x60}
      - {series: 'moldtape_recordings{instance="fault",channel="c",verdict="incomplete"}', values: 1x60}
      - {series: 'moldtape_missing_messages{instance="fault",channel="c"}', values: 0x60}
      - {series: 'moldtape_recordings{instance="hole",channel="c",verdict="incomplete"}', values: 1x60}
      - {series: 'moldtape_missing_messages{instance="hole",channel="c"}', values: 7x60}
      - {series: 'moldtape_recordings{instance="proved",channel="c",verdict="unverified"}', values: 1x55 0x5}
      - {series: 'moldtape_recordings{instance="sound",channel="c",verdict="intact"}', values: 1x60}
    promql_expr_test:
      - eval_time: 1h
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeRecordingInDoubt",instance="join"}', value: 1}
          - {labels: '{alertname="MoldtapeRecordingInDoubt",instance="fault"}', value: 1}
          - {labels: '{alertname="MoldtapeHolesRemain",instance="hole"}', value: 1}

  - name: Storage fails or lags
    interval: 1m
    input_series:
      - {series: 'moldtape_storage_up{instance="full",channel="a"}', values: 0x15}
      - {series: 'moldtape_storage_up{instance="full",channel="b"}', values: 0x15}
      - {series: 'moldtape_degraded{instance="full",channel="a",reason="storage"}', values: 1x15}
      - {series: 'moldtape_storage_up{instance="seal",channel="c"}', values: 1x15}
      - {series: 'moldtape_degraded{instance="seal",channel="c",reason="storage"}', values: 1x15}
      - {series: 'moldtape_storage_up{instance="gaps",channel="c"}', values: 1x15}
      - {series: 'moldtape_degraded{instance="gaps",channel="c",reason="gap"}', values: 1x15}
      - {series: 'moldtape_watermark_lag_seconds{instance="gaps",channel="c",session="S",take="1"}', values: 10x15}
      - {series: 'moldtape_watermark_lag_seconds{instance="slow",channel="c",session="S",take="1"}', values: 0+10x15}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeNotStoring",instance="full"}', value: 1}
          - {labels: '{alertname="MoldtapeNotSealing",instance="seal"}', value: 1}
          - {labels: '{alertname="MoldtapeLagging",instance="slow"}', value: 1}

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

  - name: One line is silent while the other one delivers
    interval: 1m
    input_series:
      - {series: 'moldtape_line_up{instance="one",channel="c",line="A"}', values: 1x5}
      - {series: 'moldtape_line_up{instance="one",channel="c",line="B"}', values: 0x5}
      - {series: 'moldtape_degraded{instance="one",channel="c",reason="line_silent"}', values: 1x5}
      - {series: 'moldtape_line_up{instance="night",channel="c",line="A"}', values: 0x5}
      - {series: 'moldtape_line_up{instance="night",channel="c",line="B"}', values: 0x5}
      - {series: 'moldtape_degraded{instance="night",channel="c",reason="line_silent"}', values: 1x5}
      - {series: 'moldtape_line_up{instance="ended",channel="c",line="A"}', values: 1x5}
      - {series: 'moldtape_line_up{instance="ended",channel="c",line="B"}', values: 0x5}
      - {series: 'moldtape_degraded{instance="ended",channel="c",reason="line_silent"}', values: 0x5}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeLineSilent",instance="one"}', value: 1}

  - name: One line contradicts the other one
    interval: 1m
    input_series:
      - {series: 'moldtape_degraded{instance="lasting",channel="c",reason="line_conflict"}', values: 1x5}
      - {series: 'moldtape_degraded{instance="brief",channel="c",reason="line_conflict"}', values: 0x4 1}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeLinesDiffer",instance="lasting"}', value: 1}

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
      - {series: 'moldtape_degraded{instance="full",channel="c",reason="session_limit"}', values: 1x30}
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeUnknownSender",instance="brief"}', value: 1}
          - {labels: '{alertname="MoldtapeTooManySessions",instance="full"}', value: 1}

  - name: The server of the venue cannot be used
    interval: 1m
    input_series:
      - {series: 'moldtape_degraded{instance="refused",channel="c",reason="request_server"}', values: 1x30}
      - {series: 'moldtape_degraded{instance="spent",channel="c",reason="quota"}', values: 1x30}
      - {series: 'moldtape_quota_left{instance="low",channel="c",limit="logins_per_day"}', values: 19x30}
      - {series: 'moldtape_quota_limit{instance="low",channel="c",limit="logins_per_day"}', values: 80x30}
      - {series: 'moldtape_quota_left{instance="burst",channel="c",limit="requests_per_second"}', values: 0x30}
      - {series: 'moldtape_quota_limit{instance="burst",channel="c",limit="requests_per_second"}', values: 256x30}
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeRequestServerUnusable",instance="refused"}', value: 1}
          - {labels: '{alertname="MoldtapeQuotaSpent",instance="spent"}', value: 1}
          - {labels: '{alertname="MoldtapeQuotaLow",instance="low"}', value: 1}

  - name: The host drops packets
    interval: 1m
    input_series:
      - {series: 'moldtape_kernel_dropped_total{instance="kernel",channel="c"}', values: 0x25 5x5}
      - {series: 'moldtape_queue_dropped_total{instance="kernel",channel="c"}', values: 0x30}
      - {series: 'moldtape_kernel_dropped_total{instance="first-scrape",channel="c"}', values: _x25 0x5}
      - {series: 'moldtape_queue_dropped_total{instance="first-scrape",channel="c"}', values: _x25 5x5}
      - {series: 'moldtape_start_time_seconds{instance="first-scrape"}', values: _x25 1490x5}
      - {series: 'moldtape_kernel_dropped_total{instance="old",channel="c"}', values: 5x30}
      - {series: 'moldtape_queue_dropped_total{instance="old",channel="c"}', values: 5x30}
      - {series: 'moldtape_start_time_seconds{instance="old"}', values: 0x30}
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeHostDrops",instance="kernel"}', value: 1}
          - {labels: '{alertname="MoldtapeHostDrops",instance="first-scrape"}', value: 1}

  - name: The disk of a capture is nearly at its reserve
    interval: 1m
    input_series:
      - {series: 'moldtape_disk_free_bytes{instance="low"}', values: 140x5}
      - {series: 'moldtape_disk_size_bytes{instance="low"}', values: 1000x5}
      - {series: 'moldtape_disk_reserve_bytes{instance="low"}', values: 100x5}
      - {series: 'moldtape_storage_up{instance="low",channel="c"}', values: 1x5}
      - {series: 'moldtape_disk_free_bytes{instance="enough"}', values: 160x5}
      - {series: 'moldtape_disk_size_bytes{instance="enough"}', values: 1000x5}
      - {series: 'moldtape_disk_reserve_bytes{instance="enough"}', values: 100x5}
      - {series: 'moldtape_storage_up{instance="enough",channel="c"}', values: 1x5}
      - {series: 'moldtape_disk_free_bytes{instance="retransmit"}', values: 140x5}
      - {series: 'moldtape_disk_size_bytes{instance="retransmit"}', values: 1000x5}
      - {series: 'moldtape_disk_reserve_bytes{instance="retransmit"}', values: 100x5}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeDiskLow",instance="low"}', value: 1}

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

  - name: A retransmit node cannot read its archive, or a part of it
    interval: 1m
    input_series:
      - {series: 'moldtape_archive_up{instance="unreadable"}', values: 0x5}
      - {series: 'moldtape_up{instance="unreadable",channel="c"}', values: 0x5}
      - {series: 'moldtape_archive_up{instance="damaged"}', values: 1x5}
      - {series: 'moldtape_up{instance="damaged",channel="c"}', values: 0x5}
      - {series: 'moldtape_archive_up{instance="healthy"}', values: 1x5}
      - {series: 'moldtape_up{instance="healthy",channel="c"}', values: 1x5}
      - {series: 'moldtape_up{instance="capture-with-gap",channel="c"}', values: 0x5}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeArchiveUnreadable",instance="unreadable"}', value: 1}
          - {labels: '{alertname="MoldtapeArchiveDamaged",instance="damaged"}', value: 1}

  - name: An upload fails or falls behind, and a short outage does not count
    interval: 1m
    input_series:
      - {series: 'moldtape_upload_failing{instance="failing"}', values: 1x20}
      - {series: 'moldtape_upload_backlog_seconds{instance="failing"}', values: 3000+60x20}
      - {series: 'moldtape_upload_failing{instance="behind"}', values: 0x20}
      - {series: 'moldtape_upload_backlog_seconds{instance="behind"}', values: 4000x20}
      - {series: 'moldtape_upload_failing{instance="outage"}', values: 0x9 1x10}
      - {series: 'moldtape_upload_backlog_seconds{instance="outage"}', values: 0x9 0+60x10}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeNotUploading",instance="failing"}', value: 1}
          - {labels: '{alertname="MoldtapeNotUploading",instance="behind"}', value: 1}

  - name: A clock stays unsynchronized, and the minutes after a boot do not count
    interval: 1m
    input_series:
      - {series: 'moldtape_clock_synchronized{instance="unsynchronized"}', values: 1x4 0x15}
      - {series: 'moldtape_clock_synchronized{instance="booted"}', values: _x15 0x5}
      - {series: 'moldtape_clock_synchronized{instance="recovered"}', values: 0x15 1x4}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="MoldtapeClockUnsynchronized",instance="unsynchronized"}', value: 1}

  - name: A statement or a timestamp is 26 hours old or has never existed, or the chain is broken
    interval: 5m
    input_series:
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="daily"}', values: 1x287 86400x48}
      - {series: 'moldtape_evidence_stamped_timestamp_seconds{instance="daily"}', values: 1x287 86400x48}
      - {series: 'moldtape_evidence_chain_broken{instance="daily"}', values: 0x336}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="tsa-down"}', values: 1x287 86400x48}
      - {series: 'moldtape_evidence_stamped_timestamp_seconds{instance="tsa-down"}', values: 1x336}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="restart"}', values: 1x322 stale 1x12}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="old-at-first-scrape"}', values: _x320 1x16}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="never"}', values: 0x336}
      - {series: 'moldtape_evidence_stamped_timestamp_seconds{instance="never"}', values: 0x336}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="deleted"}', values: 1x287 86400x20 0x27}
      - {series: 'moldtape_evidence_signed_timestamp_seconds{instance="new"}', values: _x60 0x276}
      - {series: 'moldtape_evidence_chain_broken{instance="broken"}', values: 0x319 1x16}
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
          - {labels: '{alertname="MoldtapeStatementsBroken",instance="broken"}', value: 1}
