# For a tag such as v0.2.0: builds the release and its image for x86-64 and Arm, tests the binaries for x86-64, and
# attaches the files to a draft, which a maintainer publishes.
name: Release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
jobs:
  build:
    strategy:
      matrix:
        include:
          - {architecture: x86_64, runner: ubuntu-24.04}
          - {architecture: aarch64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    # The binaries need a glibc as new as this system's.
    container: rust:1.100-bookworm
    # Compiling is slow, and a private repository's runner has only two cores.
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Check the tag before compiling
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      # The profiles of docker/Dockerfile. Link-time optimisation of metlog needs 11 GB, which such a runner lacks.
      - run: |
          SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
          export SOURCE_DATE_EPOCH
          cargo build --release --locked --package metlog-cli
          cargo build --profile agent --locked --package metlog-agent
          cp target/agent/metlog-agent target/release
          cargo xtask release --tag "$GITHUB_REF_NAME" --binary target/release/metlog
      - uses: actions/upload-artifact@v4
        with:
          name: release-${{ matrix.architecture }}
          path: dist
          compression-level: 0
          if-no-files-found: error
  image:
    needs: build
    strategy:
      matrix:
        include:
          - {architecture: x86_64, runner: ubuntu-24.04}
          - {architecture: aarch64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: release-${{ matrix.architecture }}
          path: dist
      - name: Build the image from the archives
        run: |
          mkdir unpacked
          for archive in dist/*/*-linux.tar.gz; do tar -xzf "$archive" --strip-components=1 -C unpacked; done
          cp unpacked/share/doc/metlog/LICENSE-THIRD-PARTY .
          docker build -f docker/Dockerfile.binary -t "metlog:${GITHUB_REF_NAME#v}" \
            --build-arg BINARY=unpacked/bin/metlog --build-arg AGENT=unpacked/bin/metlog-agent .
      - name: Send it a message, and query that
        timeout-minutes: 5
        run: |
          docker run --detach --name metlog --read-only "metlog:${GITHUB_REF_NAME#v}"
          until docker exec metlog metlog health; do sleep 1; done
          docker exec metlog metlog send hello
          until docker exec metlog metlog query "select payload from messages" | grep hello; do sleep 1; done
      - run: |
          docker save --output "metlog-image-${GITHUB_REF_NAME#v}-$(uname -m).tar" "metlog:${GITHUB_REF_NAME#v}"
          gzip metlog-image-*.tar
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.architecture }}
          path: metlog-image-*.tar.gz
          compression-level: 0
          if-no-files-found: error
  test:
    needs: build
    uses: ./.github/workflows/ci.yml
    with:
      artifact: release-x86_64
  deploy:
    needs: build
    uses: ./.github/workflows/ci.yml
    with:
      artifact: release-x86_64
      stages: deploy
  # A job of its own, so that no dependency's build script runs with the right to write.
  draft:
    needs: [test, deploy, image]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: artifacts
      # Both architectures have the JavaScript client, and checksums of their own files.
      - run: |
          mkdir dist
          find artifacts/release-* artifacts/image-* -type f ! -name SHA256SUMS -exec cp {} dist \;
          (cd dist && sha256sum -- *) > SHA256SUMS
          mv SHA256SUMS dist
      - run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --title "metlog ${GITHUB_REF_NAME#v}"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
