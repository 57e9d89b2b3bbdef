# Runs the full tier every night, in jobs that share one optimised build and each stay well within their time limit.
name: Nightly
on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  build:
    runs-on: ubuntu-latest
    container: rust:1.100-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: cargo build --profile checks --locked --package metlog-cli --package metlog-agent
      # An artifact keeps no file modes, so the binaries travel in an archive that is laid out like a release's.
      - run: |
          mkdir -p dist/checks
          tar -czf dist/checks/checks-linux.tar.gz --transform 's,^,checks/bin/,' -C target/checks metlog metlog-agent
      - uses: actions/upload-artifact@v4
        with:
          name: checks
          path: dist
          compression-level: 0
          if-no-files-found: error
  # These stages compile what they test.
  source:
    strategy:
      fail-fast: false
      matrix:
        stages:
          - tidy lint dependencies rust simulations advisories promql
          - cases toy crates targets oldest-rust
    uses: ./.github/workflows/ci.yml
    with:
      stages: ${{ matrix.stages }}
  system:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        stages:
          - page clients pytest openapi engines graphite kills tracers flight iceberg otlp alerts statsd notebook
          - path manual manual-full mesh kafka carbon s3 chart
          - pytest-full prometheus
          - views logs fleet warehouse queries metrics cluster
          - deploy
          - hive trino spark
          - attacks directions fabric fuzz
    uses: ./.github/workflows/ci.yml
    with:
      artifact: checks
      stages: ${{ matrix.stages }}
