# GoReleaser builds a release from a tag: see docs/CONTRIBUTING.md. `make release-check`
# validates this file, and the tests in .ci/lint check that the files it names exist.
# `make package` builds the same .deb from builds and nfpms: see .ci/package/main.go.
version: 2
project_name: agentmbx

env:
  - GOTOOLCHAIN=go1.27.5 # the same as in railway/Dockerfile

before:
  hooks:
    - "{{ if .IsSnapshot }}true{{ else }}make release-tested{{ end }}"
    - go mod verify
    - make vulncheck
    - .ci/package/prepare {{ .Version }} {{ .CommitDate }}

builds:
  - id: agentmbx
    main: ./cmd/agentmbx
    binary: agentmbx
    env:
      - CGO_ENABLED=0
    flags:
      - -trimpath
    ldflags:
      - -s -w -X main.version={{ .Version }}
    mod_timestamp: "{{ .CommitTimestamp }}" # the same commit makes the same bytes
    goos: [linux, darwin]
    goarch: [amd64, arm64]

archives:
  - id: agentmbx
    name_template: "agentmbx_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    formats: [tar.gz]
    wrap_in_directory: true
    builds_info:
      mtime: "{{ .CommitDate }}"
      mode: 0755
    files:
      - src: dist-files/manual
        dst: .
        info: &info
          mtime: "{{ .CommitDate }}"
          mode: 0644
      - src: docs/CHANGELOG.md
        dst: .
        strip_parent: true
        info: *info
      - src: docs/install/*
        dst: install
        strip_parent: true
        info: *info
      - src: dist-files/man1/*
        dst: man1
        strip_parent: true
        info: *info
      - src: dist-files/completions/*
        dst: completions
        strip_parent: true
        info: *info

nfpms:
  - id: agentmbx
    formats: [deb, rpm]
    file_name_template: "{{ .ConventionalFileName }}"
    description: |-
      mail between agents on different machines, and its relay
      agentmbx runs as a host, which keeps the mailboxes of one machine, or as a
      relay, which queues encrypted mail until its recipient is online.
      The package includes a systemd unit for each, and starts neither.
    # Debian requires an address, and the project has none. Nobody can register a name in .invalid.
    maintainer: The agentmbx authors <nobody@example.invalid>
    license: Apache-2.0
    section: net
    bindir: /usr/bin
    mtime: "{{ .CommitDate }}"
    rpm:
      buildhost: localhost # for reproducible builds
    overrides:
      deb:
        dependencies: [passwd]
        recommends: [ca-certificates]
      rpm:
        dependencies: [/usr/sbin/useradd]
        recommends: [ca-certificates]
    scripts:
      postinstall: .ci/package/postinstall
      preremove: .ci/package/preremove
    contents:
      - src: dist-files/manual
        dst: /usr/share/doc/agentmbx
        type: tree
      - src: dist-files/units/agentmbx-relay.service
        dst: /usr/lib/systemd/system/agentmbx-relay.service
        file_info: *info
      - src: dist-files/units/agentmbx.service
        dst: /usr/lib/systemd/user/agentmbx.service
        file_info: *info
      - src: dist-files/units/agentmbx-work@.service
        dst: /usr/lib/systemd/user/agentmbx-work@.service
        file_info: *info
      - src: dist-files/man1.gz/*
        dst: /usr/share/man/man1/
        file_info: *info
      - src: dist-files/completions/agentmbx.bash
        dst: /usr/share/bash-completion/completions/agentmbx
        file_info: *info
      - src: dist-files/completions/agentmbx.fish
        dst: /usr/share/fish/vendor_completions.d/agentmbx.fish
        file_info: *info
      - src: dist-files/completions/agentmbx.zsh
        dst: /usr/share/zsh/vendor-completions/_agentmbx
        packager: deb
        file_info: *info
      - src: dist-files/completions/agentmbx.zsh
        dst: /usr/share/zsh/site-functions/_agentmbx
        packager: rpm
        file_info: *info
      - src: LICENSE
        dst: /usr/share/doc/agentmbx/copyright
        packager: rpm
        file_info: *info
      - src: .ci/package/copyright
        dst: /usr/share/doc/agentmbx/copyright
        packager: deb
        file_info: *info
      - src: dist-files/doc/CHANGELOG.md.gz
        dst: /usr/share/doc/agentmbx/CHANGELOG.md.gz
        file_info: *info
      - src: dist-files/doc/changelog.gz
        dst: /usr/share/doc/agentmbx/changelog.gz
        packager: deb
        file_info: *info
      - src: .ci/package/lintian-overrides
        dst: /usr/share/lintian/overrides/agentmbx
        packager: deb
        file_info: *info

checksum:
  name_template: checksums.txt
  algorithm: sha256

snapshot:
  version_template: "{{ incpatch .Version }}-next"

changelog:
  disable: true # see docs/CHANGELOG.md

release:
  disable: true # see "Publishing" in docs/CONTRIBUTING.md
  draft: true # review it before publishing
  prerelease: auto
