# Pull requests run the stages that need no privileges. Pushes to main run all checks, and so do
# releases, whose workflow calls this one.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

env:
  TEST_ARTIFACTS: /tmp/rondo-test-artifacts # see "Debugging a failure" in docs/testing.md

jobs:
  # This job and the next have all stages of .ci/run. That script installs Debian packages, some of
  # which Ubuntu does not have, so it runs in a container.
  unprivileged:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        stage: [basic, full]
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # for the changed files, and the previous release
          persist-credentials: false
      - run: .ci/run-in-docker ${{ matrix.stage }}
      - name: Upload the histories and logs of failed simulations
        if: failure() || cancelled()
        uses: actions/upload-artifact@v7
        with:
          name: failures-linux-${{ matrix.stage }}-${{ github.run_attempt }}
          path: ${{ env.TEST_ARTIFACTS }}
          if-no-files-found: ignore

  system:
    if: github.event_name != 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        stage: [processes, integrations]
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # for the changed files, and the previous release
          persist-credentials: false
      - run: .ci/run-in-docker --privileged ${{ matrix.stage }}
      - name: Upload the histories and logs of failed simulations
        if: failure() || cancelled()
        uses: actions/upload-artifact@v7
        with:
          name: failures-linux-${{ matrix.stage }}-${{ github.run_attempt }}
          path: ${{ env.TEST_ARTIFACTS }}
          if-no-files-found: ignore

  macos:
    if: github.event_name != 'pull_request'
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      # The command of the README.
      - run: go test ./...
      - name: Upload the histories and logs of failed simulations
        if: failure() || cancelled()
        uses: actions/upload-artifact@v7
        with:
          name: failures-macos-${{ github.run_attempt }}
          path: ${{ env.TEST_ARTIFACTS }}
          if-no-files-found: ignore

  workflows:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: make lint-workflows
