# Runs the targets of `make test-release` every week (see docs/internals/tests.md). Together they take several hours.
name: Release tests

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        target:
          - test-aging
          - test-alerts
          - test-ansible
          - test-apps
          - test-arm64
          - test-builds
          - test-compose
          - test-databases
          - test-debian
          - test-deploys
          - test-gate
          - test-haproxy
          - test-host-profiles
          - test-labs
          - test-node
          - test-platforms
          - test-postgres-ha
          - test-projects
          - test-released
          - test-s3
          - test-sequences
          - test-disturbances
          - test-server-life
          - test-failure-table
          - test-servers
          - test-traefik
          - test-vms
          - test-windows
          - test-workflow
    # ci.yml explains these options.
    container:
      image: node:22-bookworm
      options: --privileged --init --cgroupns host --tmpfs /dev/shm:rw,exec,dev,suid,size=8g
      volumes:
        - /dev:/dev
        - /lib/modules:/lib/modules:ro
        - /tmp
        - /var/tmp
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the compatibility tests take earlier releases from the history
          persist-credentials: false
      - name: Let root use the runner's checkout
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: make ${{ matrix.target }}
