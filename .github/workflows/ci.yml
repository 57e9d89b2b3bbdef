# Runs .ci/run for every change. The nightly and release workflows call it with their own stages and binaries.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  workflow_call:
    inputs:
      stages:
        description: The stages to run; by default those of CI
        type: string
        default: ""
      artifact:
        description: An artifact whose archives have the binaries to test; by default they are built
        type: string
        default: ""
permissions:
  contents: read
concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}-${{ inputs.stages }}
  # On main, a later run does not test an earlier push's change.
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  test:
    runs-on: ubuntu-latest
    # The stages install Debian's packages, and those of the full tier create containers and network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    timeout-minutes: 180
    env:
      XDG_CACHE_HOME: /cache
      CARGO_BUILD_BUILD_DIR: /cache/metlog/build
      # Incremental state would not fit into the cache.
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v4
        with:
          # The stages are chosen by what has changed since an earlier commit.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version-file: clients/python/.python-version
      # The last one becomes `python3`.
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: /cache/metlog
          key: metlog-${{ inputs.stages }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml', '**/.python-version', 'tests/environments/**') }}
          restore-keys: metlog-${{ inputs.stages }}-
      - if: inputs.artifact
        uses: actions/download-artifact@v4
        with:
          name: ${{ inputs.artifact }}
          path: dist
      - if: inputs.artifact
        run: |
          mkdir /opt/metlog
          for archive in dist/*/*-linux.tar.gz; do tar -xzf "$archive" --strip-components=1 -C /opt/metlog; done
      - if: contains(inputs.stages, 'promql')
        run: |
          git clone --depth 1 --branch v3.14.0 https://github.com/prometheus/prometheus /opt/prometheus
          echo METLOG_TEST_PROMQL_SCRIPTS=/opt/prometheus/promql/promqltest/testdata >> "$GITHUB_ENV"
      - env:
          BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
        # A run that was started by hand, or by a forced push, has no base.
        run: |
          if git cat-file -e "$BASE^{commit}"; then set -- --since "$BASE"; else set -- --all; fi
          if [ "$GITHUB_EVENT_NAME" = schedule ]; then set -- "$@" --keep-going; fi
          .ci/run "$@" ${{ inputs.artifact && '--binary /opt/metlog/bin/metlog' || '' }} ${{ inputs.stages }}
