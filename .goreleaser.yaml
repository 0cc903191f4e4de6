# GoReleaser builds a release from a tag: see docs/CONTRIBUTING.md. `make release-check`
# validates this file, and the tests in docs check that the files it names exist.
version: 2
project_name: agentmbx

before:
  hooks:
    - go mod verify
    # Man pages and completions are the same on every platform, so a local build generates them.
    - make build VERSION={{ .Version }}
    - bin/agentmbx generate man dist-files/man1
    - sh -c 'mkdir -p dist-files/completions && for s in bash zsh fish powershell; do bin/agentmbx completion $s > dist-files/completions/agentmbx.$s || exit 1; done'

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
      - src: LICENSE
        info: &info
          mtime: "{{ .CommitDate }}"
          mode: 0644
      - src: README.md
        info: *info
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

checksum:
  name_template: checksums.txt
  algorithm: sha256

snapshot:
  version_template: "{{ incpatch .Version }}-next"

changelog:
  disable: true # see docs/CHANGELOG.md

release:
  github:
    owner: agentmbx
    name: agentmbx
  draft: true # review it before publishing
  prerelease: auto
