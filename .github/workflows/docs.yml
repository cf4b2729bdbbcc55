# Publishes the documentation site of the main branch to GitHub Pages. In the repository's settings,
# the source of Pages must be "GitHub Actions". Only the last job may write, and it runs no code from
# the repository.
name: Documentation

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency: pages # an older commit must not replace a newer one

jobs:
  build:
    runs-on: ubuntu-24.04
    container: debian:bookworm # for the versions of MkDocs and its theme that .ci/run checks
    timeout-minutes: 15
    permissions:
      contents: read
      pages: read # look up the site's address
    steps:
      - name: Install the tools that build the site
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git make mkdocs-material python3-markdown-it plantuml graphviz fonts-liberation nodejs
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/configure-pages@v5
        id: pages
      - run: make site
        env:
          SITE_URL: ${{ steps.pages.outputs.base_url }}
          SITE_REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
          SITE_REVISION: ${{ github.ref_name }}
      - uses: actions/upload-pages-artifact@v4
        with:
          path: bin/site

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      pages: write # deploy the site
      id-token: write # prove that this workflow built it
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - uses: actions/deploy-pages@v4
        id: deployment
