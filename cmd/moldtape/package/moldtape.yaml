# Replace EDIT-THIS-LINE below with your feed. Then run: systemctl enable --now moldtape
# Check this file with:  moldtape config check /etc/moldtape/moldtape.yaml
# Apply changes with:    systemctl reload moldtape
# List all keys with:    moldtape config keys

archive: /var/lib/moldtape    # Another folder needs ReadWritePaths; see /usr/share/doc/moldtape/manual/01-install.md.
http: 127.0.0.1:8080          # The web console, status and metrics. Another address needs allow or passwords.
# http_config: /etc/moldtape/web.yaml  # TLS and passwords, in the web configuration format of Prometheus.
# keep: 90d                   # Nothing is deleted unless you set keep or max_bytes.

# For a signed statement each day, set these keys. Then run: systemctl enable --now moldtape-evidence.timer
# evidence_key: /etc/moldtape/evidence/key  # An Ed25519 key from ssh-keygen, with mode 600 and the owner moldtape.
# evidence_tsa: https://tsa.example.com     # The URL of an RFC 3161 timestamp authority.

channels:
  - name: feed
    feed: moldudp64
    lines:                    # Write GROUP:PORT,interface=NAME,source=ADDR. A second entry is line B.
      - EDIT-THIS-LINE
    # request_server: [HOST:PORT]  # The venue's request server repairs gaps.
