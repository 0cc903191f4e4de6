# This workflow passes actionlint, but has not yet run on GitHub. The steps are defined in .ci/run.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  # Pushes to main and pull requests run the gate. Everything else runs every check.
  TIER: ${{ (github.event_name == 'pull_request' || (github.event_name == 'push' && github.ref_type == 'branch')) && 'gate' || 'full' }}

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 200 # .ci/run stops earlier, and says which step hangs
    container:
      image: golang:1.27-bookworm # the tests use Debian 12's servers
      # They also use mounts, FUSE and network namespaces, and run programs from /dev/shm.
      options: --privileged --init --tmpfs /dev/shm:rw,exec,size=8g
    env:
      GOCACHE: /var/cache/go-build
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the latest release is built from history
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"

      - name: Cache Go modules, and the services from conda-forge and npm
        uses: actions/cache@v5
        with:
          path: |
            /go/pkg/mod
            /var/cache/agentmbx-test
          key: downloads-${{ env.TIER }}-${{ hashFiles('**/go.sum', '.ci/integration', '.ci/services/*/package-lock.json') }}
          restore-keys: downloads-
      # A saved cache never changes, so the key has the date: the first run of each day saves a new one.
      - id: build
        run: echo "key=$(go env GOVERSION)-$(date -u +%F)" >>"$GITHUB_OUTPUT"
      - name: Cache compiled packages
        uses: actions/cache@v5
        with:
          path: /var/cache/go-build
          key: build-${{ env.TIER }}-${{ steps.build.outputs.key }}
          restore-keys: |
            build-${{ env.TIER }}-
            build-

      - if: env.TIER == 'gate'
        run: .ci/run
      - if: env.TIER == 'full'
        run: .ci/run full
