name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    # The tests install Debian packages, create namespaces and start container engines. Those
    # engines cannot keep their data on the container's overlay file system, so /tmp is a volume.
    # On cgroup v2, nested kubelets get a memory controller only in the host's cgroup namespace.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --cgroupns=host --shm-size=1g --volume /tmp
    steps:
      - run: df -h . /tmp
      - uses: actions/checkout@v5
        with:
          # The version and the release notes come from tags and history.
          fetch-depth: 0
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - name: Install the linters and the test runner
        run: |
          rustup component add clippy rustfmt
          micromamba create -q -y -p /opt/nextest -c conda-forge "cargo-nextest=0.9.132"
          ln -s /opt/nextest/bin/cargo-nextest /usr/local/bin/
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/registry
            target/quick
          key: rust-1.100-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          restore-keys: rust-1.100-
      # No `restore-keys`: scripts/test-tools keeps any version that it finds.
      - uses: actions/cache@v4
        with:
          path: target/tools
          key: tools-${{ hashFiles('scripts/test-tools', 'scripts/consul', 'scripts/docker', 'scripts/dokuwiki') }}
      - run: .ci/run
      # A checkout has new modification times, so Cargo builds the workspace's own crates again anyway.
      - name: Cache only the dependencies
        run: cargo clean --workspace --profile quick
      - name: Free disk space
        if: always()
        run: df -h . /tmp
