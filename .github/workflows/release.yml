# Tests, builds and publishes a release when a tag such as v0.1.0 is pushed. Started by hand, it is a
# dry run, which does everything but publish. Only the last job may write. It builds nothing, and
# runs one file of the repository: publish.sh, which the system tests rehearse.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27" # the latest patch release, not the minimum in go.mod
          check-latest: true
          cache: false # other workflows can write to the cache
      - run: make vulncheck
      - name: Install the tools that build the Python and TypeScript clients
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends node-typescript python3-build python3-setuptools python3-wheel
      - run: make dist
        env:
          TSC: /usr/bin/tsc # the runner has another, whose version changes
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }} # must match Release in node/version.go
          REPOSITORY: ${{ github.repository }}
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist/
          if-no-files-found: error

  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    concurrency: publish-${{ github.ref }} # nothing may be pushed between the check and the push
    permissions:
      contents: write # create the release
      packages: write # push the image and the chart
      id-token: write # sign the attestation
      attestations: write # store it
    env:
      REGISTRY_AUTH_FILE: /tmp/registry-auth.json # skopeo's default is in /run, which may not be writable
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          sparse-checkout: /deploy/dist/publish.sh
          sparse-checkout-cone-mode: false
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - name: Log in to the registry
        run: skopeo login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<< "$TOKEN" # the runner has skopeo, jq and gh
        env:
          TOKEN: ${{ github.token }}
      - name: Check the files and the registry
        run: deploy/dist/publish.sh --dry-run dist
      - if: github.event_name == 'push'
        uses: actions/attest-build-provenance@v4
        with:
          subject-checksums: dist/SHA256SUMS
      - name: Publish
        if: github.event_name == 'push'
        run: deploy/dist/publish.sh dist
        env:
          GH_TOKEN: ${{ github.token }}
