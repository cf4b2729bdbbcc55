# Tests, builds and publishes a release when a tag such as v0.1.0 is pushed. Only the last job may
# write, and it runs no code from the repository.
name: Release

on:
  push:
    tags: ["v*"]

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
          go-version: "1.26" # the latest patch release, not the minimum in go.mod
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
          TAG: ${{ github.ref_name }} # must match Release in node/version.go
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist/
          if-no-files-found: error

  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write # create the release
      id-token: write # sign the attestation
      attestations: write # store it
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - run: sha256sum --check --strict SHA256SUMS
        working-directory: dist
      - uses: actions/attest-build-provenance@v4
        with:
          subject-checksums: dist/SHA256SUMS
      - run: |
          gh release create "$TAG" dist/* --verify-tag --title "Rondo $TAG" \
            --notes "Start with README.txt. The changes are listed in https://github.com/$GH_REPO/blob/$TAG/CHANGELOG.md."
        env:
          TAG: ${{ github.ref_name }}
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
