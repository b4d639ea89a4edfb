# Start the node with:  moldtape capture --config node.yaml
# List all keys with:   moldtape config keys
archive: /var/lib/moldtape
keep: 90d                          # Delete segments after 90 days,
max_bytes: 2TB                     # or earlier if the archive exceeds this size. That needs source= on each line.
retransmit_listen: 0.0.0.0:26402   # Answer requests for all channels,
allow: [10.20.0.0/16, 127.0.0.1]   # but only from these networks. They apply to HTTP too.
http: 127.0.0.1:8080               # Serve status and metrics.
# serve: true                      # The servers of a channel speak its venue's protocol, and may serve snapshots.

# A venue that "moldtape config feeds" does not list needs a framing. A channel then names it as its feed.
# feeds:
#   - {name: acme, order: little, header: 8, count: "2:1", sequence: "4:4", length: "0:2"}

defaults:                          # These settings apply to every channel.
  request_server: [10.1.2.3:26400, 10.1.2.4:26400]
  gap_timeout: 10s

channels:
  - name: itch
    feed: moldudp64                # This is the default. A channel of another feed needs its own request_server.
    lines:                         # Lines A and B carry the same messages. Each source= names a host of the venue.
      - 233.54.12.111:26477,interface=eth1,source=206.200.43.71
      - {group: 233.49.196.111:26477, interface: eth2, source: [206.200.43.72, 206.200.44.72]}
    hours: Mon-Fri 09:30-16:00 America/New_York   # "verify DATE" judges this period. A silence outside of it is no alert.
    holidays: [2026-12-25, 2026-12-24 13:00]      # The second one is an early close.
  - name: depth
    interface: eth1
    lines:
      - 233.54.12.112:26478,source=206.200.43.73,source=206.200.44.73
      - 233.54.12.113:26478,source=206.200.43.74
    request_server: [source:26400]     # Send requests to the sender of the feed.
    retransmit_listen: 0.0.0.0:26403   # Answer requests for only this channel.
    # snapshot_listen: [0.0.0.0:26404] # This needs serve.
  # Cboe, NYSE, CME and IEX get requests in their own protocols. Other venues' feeds need "request_server: []".
  # - name: pitch
  #   feed: cboe-pitch
  #   hours: Mon-Fri 09:30-16:00 America/New_York
  #   units: 1-8                       # Each must arrive. The default is those of the last trading day.
  #   lines: ["239.255.0.1:26400,source=10.1.2.6"]
  #   request_server: ["10.1.2.5:18000,answers=239.255.0.9:26409,login=/etc/moldtape/cboe.login"]
