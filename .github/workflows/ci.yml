# This workflow passes actionlint, but has not yet run on GitHub. The steps are defined in .ci/run.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: golang:1.26-bookworm # the tests use Debian 12's servers
      options: --privileged --init # and mounts, FUSE and network namespaces
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the releases are built from history
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
