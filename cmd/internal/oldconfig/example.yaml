# moldtape capture --config node.yaml
archive: /var/lib/moldtape
sync: 50ms                    # longest time a received message is not yet durable
segment_size: 1GiB            # the journal is sealed at this size …
segment_time: 1h              # … or at this age
min_free: 1GiB                # storing pauses below this much free disk space
keep: 90d                     # remove what was sealed this long ago …
max_bytes: 2TB                # … and the oldest beyond this much …
retain_every: 1m              # … so often
retransmit_listen: 0.0.0.0:26402   # requests for any channel
allow: [10.20.0.0/16]
http: 127.0.0.1:8080
log_level: info

defaults:                     # of each channel that does not say otherwise
  rerequest: [10.1.2.3:26400, 10.1.2.4:26400]
  nak_budget: 10s

channels:
  - name: itch
    lines:                    # A, B, …: copies of one stream
      - 233.54.12.111:26477,interface=eth1
      - {group: 233.49.196.111:26477, interface: eth2, source: 206.200.43.72}
  - name: depth
    interface: eth1           # of the lines that name none
    lines: [233.54.12.112:26478, 233.54.12.113:26478]
    sessions: [000010059B]
    rerequest: [source]
    rerequest_port: 26400
    retransmit_listen: 0.0.0.0:26403   # requests for this channel alone
    on_loss: stall
    start: beginning
