# Prometheus alert rules for moldtape. They expect the job name "moldtape".
# A critical alert means that messages are lost now, or soon. A warning can wait for working hours.
# In the commands, add --config FILE or --archive DIR, and run them as the user of the service.
# The chapter Troubleshoot of the manual has an entry for each alert.
# The node judges itself: moldtape_problem has what `moldtape status` lists, and a rule only says how long that may last.
# Problems that channels share use moldtape_cause, so that one interface, server or peer gives one alert.
# The other rules need a history that a process lacks, or count events that may end between two scrapes.
groups:
  - name: moldtape
    rules:
      - alert: MoldtapeDown
        expr: up{job="moldtape"} == 0 or absent(up{job="moldtape"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ or $labels.instance "The job moldtape" }} does not answer.'
          action: Read `journalctl -u moldtape`, and run `systemctl restart moldtape`.

      - alert: MoldtapeRestarting
        expr: changes(moldtape_start_time_seconds[15m]) >= 3
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has restarted {{ $value }} times in 15 minutes.'
          action: Read `journalctl -u moldtape`; the lines before each start name the cause.

      - alert: MoldtapeChannelFailed
        expr: moldtape_problem{kind="failed"}
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} no longer records {{ $labels.channel }}.'
          action: Run `moldtape status`, remove the cause that it names, and reload the node.

      # The rule uses a time, because increase() misses a loss before the first scrape of a process.
      - alert: MoldtapeMessagesLost
        expr: time() - max_over_time(moldtape_last_loss_timestamp_seconds[15m]) < 15 * 60
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has lost messages of {{ $labels.channel }}.'
          action: Run `moldtape status`, and check the lines and the request server while it still has the messages.

      # The metric comes from the archive. The range bridges a restart.
      - alert: MoldtapeHolesRemain
        expr: last_over_time(moldtape_problem{kind="messages_lost"}[2m])
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.channel }} on {{ $labels.instance }} lacks messages.'
          action: >-
            Find the recording with `moldtape status`.
            Then run `moldtape repair RECORDING --from SUPPLIER`.

      # This covers what has no size: possible restarts, and losses at the end.
      - alert: MoldtapeRecordingInDoubt
        expr: last_over_time(moldtape_problem{kind="in_doubt"}[2m])
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'A recording of {{ $labels.channel }} on {{ $labels.instance }} is in doubt.'
          action: Find it with `moldtape status`. Then run `moldtape verify RECORDING` and `moldtape repair RECORDING`.

      # Dead lines or an outage at the close leave no hole, so no recording shows them.
      - alert: MoldtapeHoursUnproved
        expr: last_over_time(moldtape_problem{kind="hours_unproved"}[2m])
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.channel }} on {{ $labels.instance }} may lack a part of its trading hours.'
          action: Find the date with `moldtape status`. Then run `moldtape repair DATE --from SUPPLIER` with another node.

      # The channels of a node share one disk, so they share one alert.
      - alert: MoldtapeNotStoring
        expr: count without (channel, kind, severity) (moldtape_problem{kind=~"not_storing|disk_slow"})
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} receives messages, but cannot store them.'
          action: Run `moldtape status`; it names the cause and the remedy.

      - alert: MoldtapeNotSealing
        expr: count without (channel, kind, severity) (moldtape_problem{kind="not_sealing"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot compress its journals, so the disk fills faster.'
          action: Run `moldtape status`; it names the cause and the remedy.

      - alert: MoldtapeNotUploading
        expr: count without (channel, kind, severity) (moldtape_problem{kind=~"upload_failing|upload_behind"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot upload its segments in time, so only its disk has them.'
          action: Run `moldtape status`; it shows the backlog and the error. Check the bucket and the network.

      - alert: MoldtapeLagging
        expr: moldtape_cause{kind="lagging"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} is more than 30 s behind on {{ $value }} of its channels.'
          action: Run `moldtape status`. If it lists gaps, check the request server, and else the disk.

      # Without the key hours, the alert ends after an hour, because some feeds stop for the night without an End of Session.
      # A node that starts after an End of Session does not know of it, so "unless" excepts that case.
      - alert: MoldtapeFeedSilent
        expr: >-
          count without (channel, reason) (
          moldtape_degraded{reason="no_packets"} == 1
          and ignoring (reason) increase(moldtape_packets_total[1h]) > 0
          unless ignoring (reason) (
            moldtape_packets_total == 0
            and ignoring (state) max_over_time(moldtape_channel_state{state="ended"}[1h]) == 1)
          or moldtape_degraded{reason="no_packets"} == 1 and ignoring (reason) moldtape_trading == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} receives nothing on {{ $value }} of its channels, although they should send.
            {{- range printf "moldtape_cause{kind='no_packets',cause!='',instance='%s'}" $labels.instance | query }} Check {{ .Labels.cause }}.{{ end }}
          action: Check the interface, the route and the sender; `journalctl -u moldtape` has a diagnosis.

      # This finds a feed that does not begin in the morning, or that stays silent. Without the key hours, it also fires on holidays.
      - alert: MoldtapeFeedAbsent
        expr: >-
          count without (channel) (
          increase(moldtape_messages_total[10m]) == 0 and increase(moldtape_messages_total[10m] offset 1w) > 0
          unless moldtape_trading == 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has no messages on {{ $value }} of its channels, unlike a week ago at this time.'
          action: If the venue is open, check the interface, the route and the sender.

      # It does not repeat a cause that MoldtapeFeedSilent reports.
      - alert: MoldtapeLineSilent
        expr: >-
          sum without (kind) (moldtape_cause{kind=~"line_silent|interface_down"})
          unless ignoring (kind) (moldtape_cause{kind="no_packets"} and on (instance) ALERTS{alertname="MoldtapeFeedSilent"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} receives nothing from {{ $labels.cause }} on {{ $value }} of its lines.'
          action: Check the cable and the route, because the feed has no redundancy; `moldtape status` names the channels, and `journalctl -u moldtape` has a diagnosis.

      - alert: MoldtapeLineLossy
        expr: moldtape_cause{kind="line_lossy"}
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} misses at least 1 % of the messages from {{ $labels.cause }} on {{ $value }} of its lines.'
          action: Check its network path, and whether this host drops packets; `moldtape status` has the share.

      - alert: MoldtapeConfiguration
        expr: moldtape_cause{kind=~"reload|acks|retention|not_serving|loopback_only|not_in_use|no_schema|no_hours|line_closed|unresolved|peer_feed"}
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} does not apply all of its configuration.'
          action: Run `moldtape status`, remove the cause that it names, and reload the node.

      # A peer may be down for an upgrade.
      - alert: MoldtapePeerUnusable
        expr: moldtape_cause{kind=~"peer|not_fetched",cause=~"peer .*"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot fetch lost messages from {{ $labels.cause }}.'
          action: Run `moldtape status`; it names the cause and the remedy.

      - alert: MoldtapeLinesDiffer
        expr: moldtape_problem{kind="line_conflict"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The lines of {{ $labels.channel }} on {{ $labels.instance }} carry different messages.'
          action: Check that all lines carry the same feed; `moldtape status` names the line that differs.

      - alert: MoldtapeUnknownSender
        expr: increase(moldtape_degraded_seconds_total{reason="unknown_sender"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: 'Messages come from a second address on a line of {{ $labels.channel }} on {{ $labels.instance }}.'
          action: Find the address with `journalctl -u moldtape`, and name each address of the venue with source= in its line.

      - alert: MoldtapeTimesInexact
        expr: count without (channel, line) (increase(moldtape_line_inexact_packets_total[5m]) > 0)
        labels: {severity: warning}
        annotations:
          summary: 'Packets on {{ $value }} of the lines of {{ $labels.instance }} lack a usable time of the card or switch.'
          action: Check that the device stamps each port, and its clock; `journalctl -u moldtape` says by how much it differs.

      - alert: MoldtapeTooManySessions
        expr: moldtape_problem{kind="session_limit"}
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.channel }} on {{ $labels.instance }} does not record a session, because too many are open.'
          action: Name the right sessions with the key sessions, and let the network drop spoofed addresses.

      - alert: MoldtapeRequestServerUnusable
        expr: moldtape_cause{kind="request_server"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The {{ $labels.cause }} repairs no gaps of {{ $labels.instance }}.'
          action: Read the cause in `moldtape status`. After a refused login, correct the login file.

      - alert: MoldtapeQuotaSpent
        expr: moldtape_cause{kind="quota"}
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has spent its quota at the {{ $labels.cause }}, so gaps become holes.'
          action: Find why the lines lose packets. Fill the holes with `moldtape repair` from another archive or login.

      - alert: MoldtapeQuotaLow
        expr: moldtape_cause{kind="quota_low"}
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has less than a quarter of its quota at the venue.'
          action: Find why the lines lose packets, or why the connection ends. Add a second node with the key recovery.

      - alert: MoldtapeHostDrops
        expr: count without (channel, kind, severity) (moldtape_problem{kind="host_drops"})
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has dropped packets that it had received.'
          action: Check the load of the CPU and the disk, and raise net.core.rmem_max or the key rx_ring.

      # A time daemon needs some minutes after a boot.
      - alert: MoldtapeClockUnsynchronized
        expr: moldtape_problem{kind="clock"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The clock of {{ $labels.instance }} is not known to be synchronized, so the stored times may be wrong.'
          action: >-
            Run `timedatectl`, and check the time daemon; chrony needs `rtcsync` to report to the kernel.
            If `moldtape status` calls the state unknown, read `journalctl -u moldtape`.

      # Only a node that uses statements has these metrics. The first range bridges a restart.
      # The value 0 means that there is no statement. It counts if the metric existed 26 hours ago.
      - alert: MoldtapeNotSigning
        expr: >-
          time() - last_over_time(moldtape_evidence_signed_timestamp_seconds[10m]) > 26 * 3600
          and (last_over_time(moldtape_evidence_signed_timestamp_seconds[10m]) > 0
            or last_over_time(moldtape_evidence_signed_timestamp_seconds[1d] offset 26h))
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has signed no statement for 26 hours.'
          action: Read `journalctl -u moldtape-evidence`, and check that moldtape-evidence.timer is enabled.

      - alert: MoldtapeNotStamping
        expr: >-
          time() - last_over_time(moldtape_evidence_stamped_timestamp_seconds[10m]) > 26 * 3600
          and (last_over_time(moldtape_evidence_stamped_timestamp_seconds[10m]) > 0
            or last_over_time(moldtape_evidence_stamped_timestamp_seconds[1d] offset 26h))
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has got no timestamp for 26 hours.'
          action: Read `journalctl -u moldtape-evidence`, check the timestamp authority, and start that unit again.

      - alert: MoldtapeStatementsBroken
        expr: last_over_time(moldtape_problem{kind="statements"}[2m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The chain of statements on {{ $labels.instance }} is broken or cannot be read.'
          action: Run `moldtape verify`; it names the statement. `moldtape restore` takes its files from the bucket or a backup.

      - alert: MoldtapeLimitsWait
        expr: moldtape_problem{kind="limits_wait"}
        labels: {severity: critical}
        annotations:
          summary: 'Retention will delete much of the archive on {{ $labels.instance }} within a day.'
          action: Correct keep or max_bytes and reload the node, or delete the recording of a flood. If all is right, run `moldtape prune` with the same limits.

      - alert: MoldtapeDiskLow
        expr: moldtape_problem{kind="disk_low"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is almost full.'
          action: Free some space now, for example with `moldtape prune --keep 30d`. Try it with --dry-run first.

      # The journal grows and is compressed at least once an hour. The maximum over two hours hides that sawtooth.
      # Four days reach from a Friday to the next working day.
      - alert: MoldtapeDiskFilling
        expr: >-
          predict_linear(max_over_time(moldtape_disk_free_bytes[2h])[1d:10m], 4 * 86400) < moldtape_disk_reserve_bytes
          and ignoring (channel) moldtape_storage_up
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'The disk of {{ $labels.instance }} will be full within four days.'
          action: Set the key keep or max_bytes and reload the node, or enlarge the disk.

      - alert: MoldtapeArchiveUnreadable
        expr: moldtape_problem{kind=~"archive_unreadable|file_fault"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot read its archive.'
          action: Run `moldtape status`, and check the mount and the permissions of the archive.

      - alert: MoldtapeArchiveDamaged
        expr: moldtape_problem{kind="damaged"}
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has a damaged recording of {{ $labels.channel }}.'
          action: Run `moldtape verify`, and then `moldtape repair RECORDING --from SUPPLIER`.
