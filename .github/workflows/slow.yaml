# The tests that take too long for every push, and the search for new security advisories.
name: Slow tests

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  slow-tests:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        # Each part of `cargo xtask slow-tests`, with the packages that it needs from Ubuntu and from conda-forge.
        include:
          - part: tests-memory
          - part: tests-server
          - part: tests-redis
            conda: redis-server=8.8
          - part: tests-commands
          - part: tests-simulator
          - part: campaign
          - part: mirrors
          - part: texts
          - part: faults
            apt: iproute2 nftables
          - part: memory
            apt: iproute2 nftables
          - part: lasting
            apt: iproute2 nftables
          - part: upgrade-faults
            apt: iproute2 nftables
          - part: upgrade
          - part: loads
          - part: redis-suites
            apt: iproute2 python3-venv
            conda: valkey-server=9.1
          - part: redis-queues
            apt: haproxy python3-venv ruby-sidekiq
            conda: valkey-server=9.1
          - part: sdks
            apt: python3-venv
          - part: sdk-packages
            apt: python3-venv
          - part: containers
          - part: chart
            conda: kubernetes-helm=4
          - part: package
            apt: debian-archive-keyring debootstrap systemd-container
          - part: rocksdb
            apt: btrfs-progs libclang-dev python3-venv strace
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The upgrade tests build earlier releases.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v4
        with:
          node-version-file: sdk/typescript/package.json
      - name: Install Rust
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal
          echo "RUSTUP_TOOLCHAIN=$version" >> "$GITHUB_ENV"
      - name: Install packages from Ubuntu
        if: matrix.apt
        env:
          PACKAGES: ${{ matrix.apt }}
        run: |
          sudo apt-get update
          xargs sudo apt-get install --yes --no-install-recommends <<< "$PACKAGES"
      - name: Install packages from conda-forge
        if: matrix.conda
        env:
          PACKAGES: ${{ matrix.conda }}
        run: |
          xargs micromamba create --quiet --yes --prefix "$RUNNER_TEMP/tools" --channel conda-forge <<< "$PACKAGES"
          echo "$RUNNER_TEMP/tools/bin" >> "$GITHUB_PATH"
      - name: Install the Python packages for the tests of gRPC
        if: matrix.part == 'rocksdb'
        run: |
          python3 -m venv "$RUNNER_TEMP/python"
          "$RUNNER_TEMP/python/bin/pip" install --quiet --requirement examples/python/requirements-dev.txt
          echo "RINGFORT_TEST_PYTHON=$RUNNER_TEMP/python/bin/python" >> "$GITHUB_ENV"
      - name: Create a Kubernetes cluster with the image
        if: matrix.part == 'chart'
        run: |
          image=ringfort:$(sed -n 's/^version = "\(.*\)"/\1/p' crates/ringfort/Cargo.toml)
          kind create cluster --kubeconfig "$RUNNER_TEMP/kubeconfig"
          docker build --build-arg NO_PROFILE=1 --tag "$image" .
          kind load docker-image "$image"
          echo "KUBECONFIG=$RUNNER_TEMP/kubeconfig" >> "$GITHUB_ENV"
      # Several parts mount file systems or create network namespaces, which needs root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask slow-tests --parts "$PART"
        env:
          PART: ${{ matrix.part }}

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v4
        with:
          node-version-file: sdk/typescript/package.json
      - name: Install cargo-deny
        run: |
          micromamba create --quiet --yes --prefix "$RUNNER_TEMP/tools" --channel conda-forge cargo-deny=0.19
          echo "$RUNNER_TEMP/tools/bin" >> "$GITHUB_PATH"
      - run: cargo deny check advisories
