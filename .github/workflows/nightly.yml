# Checks whose result can change without a commit, or that take too long for every change.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  TEST_ARTIFACTS: /tmp/rondo-test-artifacts # see "Debugging a failure" in docs/testing.md

jobs:
  check:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        include:
          # The time selects seeds that have never been run. The log shows the seed of a failure.
          - name: simulation
            command: make sim SEEDS=500 FIRST="$(date +%s)" TIMEOUT=5h
          - name: replay
            command: make replay SEEDS=100 FIRST="$(date +%s)"
          - name: exactness of replay
            command: make replay-check SEEDS=5 FIRST="$(date +%s)"
          - name: planted bugs
            command: .ci/run-in-docker planted
          - name: race detector
            command: make race TIMEOUT=2h
          - name: newest Go
            command: go test ./...
            go: stable
          - name: bursts with 512MiB, with users
            command: sudo env "PATH=$PATH" CI=true make burst RONDO_EFFORT=nightly BURSTFLAGS='-combine -memory=512MiB -users=true'
          - name: bursts with 512MiB, without users
            command: sudo env "PATH=$PATH" CI=true make burst RONDO_EFFORT=nightly BURSTFLAGS='-combine -memory=512MiB -users=false'
          - name: bursts with 1GiB, with users
            command: sudo env "PATH=$PATH" CI=true make burst RONDO_EFFORT=nightly BURSTFLAGS='-combine -memory=1GiB -users=true'
          - name: bursts with 1GiB, without users
            command: sudo env "PATH=$PATH" CI=true make burst RONDO_EFFORT=nightly BURSTFLAGS='-combine -memory=1GiB -users=false'
          - name: bursts with 4GiB, with users
            command: sudo env "PATH=$PATH" CI=true make burst RONDO_EFFORT=nightly BURSTFLAGS='-combine -memory=4GiB -users=true'
          - name: bursts with 4GiB, without users
            command: sudo env "PATH=$PATH" CI=true make burst RONDO_EFFORT=nightly BURSTFLAGS='-combine -memory=4GiB -users=false'
          - name: vulnerabilities
            command: make vulncheck
          - name: YCSB driver
            command: make ycsb-test
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: ${{ matrix.go || '1.27' }} # the latest patch release, not the minimum in go.mod
          check-latest: true
      - run: ${{ matrix.command }}
      - name: Upload the histories and logs of failed simulations
        if: failure() || cancelled()
        uses: actions/upload-artifact@v7
        with:
          name: failures-${{ matrix.name }}-${{ github.run_attempt }}
          path: ${{ env.TEST_ARTIFACTS }}
          if-no-files-found: ignore
