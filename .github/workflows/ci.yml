# Runs .ci/run for every change and release, and the full tier every night.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ubuntu-latest
    # The stages install Debian's packages, and those of the full tier create containers and network namespaces.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    timeout-minutes: 180
    env:
      XDG_CACHE_HOME: /cache
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: /cache/metlog
          key: metlog-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml', 'tests/environments/**') }}
          restore-keys: metlog-
      - run: .ci/run ${{ github.event_name == 'schedule' && '--full' || '' }}
