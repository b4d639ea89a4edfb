# .ci/release runs nfpm in this folder. It sets the variables, and generates the files in $STAGE.
name: moldtape
version: ${VERSION}
version_schema: none
release: 1
arch: ${ARCH}
section: net
maintainer: ${MAINTAINER}
license: Apache-2.0
description: |-
  recorder for multicast market data feeds
  moldtape records numbered multicast feeds and repairs their gaps.
  It answers retransmission requests, and replays what it has recorded.
depends: [systemd]
umask: 0o022
rpm:
  buildhost: localhost # The real name would make each build differ.
scripts:
  postinstall: scripts/postinstall
  preremove: scripts/preremove
  postremove: scripts/postremove

# The archive is not listed, so no package manager ever deletes it.
contents:
  - {src: "${STAGE}/moldtape", dst: /usr/bin/moldtape, expand: true}
  - {src: moldtape.yaml, dst: /etc/moldtape/moldtape.yaml, type: config|noreplace}
  - {src: moldtape.service, dst: /usr/lib/systemd/system/moldtape.service}
  - {src: moldtape-evidence.service, dst: /usr/lib/systemd/system/moldtape-evidence.service}
  - {src: moldtape-evidence.timer, dst: /usr/lib/systemd/system/moldtape-evidence.timer}
  - {src: sysusers.conf, dst: /usr/lib/sysusers.d/moldtape.conf}
  - {src: sysctl.conf, dst: /usr/lib/sysctl.d/30-moldtape.conf}
  - {src: alerts.yaml, dst: /usr/share/moldtape/alerts.yaml}
  - {src: dashboard.json, dst: /usr/share/moldtape/dashboard.json}

  - {src: "${STAGE}/man/*.gz", dst: /usr/share/man/man1/, expand: true}
  - {src: "${STAGE}/licenses.gz", dst: /usr/share/doc/moldtape/licenses.gz, expand: true}
  - {src: "../../manual/*", dst: /usr/share/doc/moldtape/manual/}
  - {src: ../../CHANGELOG.md, dst: /usr/share/doc/moldtape/CHANGELOG.md}
  - {src: ../../COMPATIBILITY.md, dst: /usr/share/doc/moldtape/COMPATIBILITY.md}
  - {src: copyright, dst: /usr/share/doc/moldtape/copyright}
  - {src: lintian-overrides, dst: /usr/share/lintian/overrides/moldtape, packager: deb}

  - {src: "${STAGE}/bash", dst: /usr/share/bash-completion/completions/moldtape, expand: true}
  - {src: "${STAGE}/fish", dst: /usr/share/fish/vendor_completions.d/moldtape.fish, expand: true}
  - {src: "${STAGE}/zsh", dst: /usr/share/zsh/vendor-completions/_moldtape, expand: true, packager: deb}
  - {src: "${STAGE}/zsh", dst: /usr/share/zsh/site-functions/_moldtape, expand: true, packager: rpm}

  # systemd hides this folder from the capture only if it exists at the start.
  - {dst: /etc/moldtape/evidence, type: dir}

  # rpm removes only the folders that a package lists.
  - {dst: /etc/moldtape, type: dir}
  - {dst: /usr/share/moldtape, type: dir}
  - {dst: /usr/share/doc/moldtape, type: dir}
  - {dst: /usr/share/doc/moldtape/manual, type: dir}
