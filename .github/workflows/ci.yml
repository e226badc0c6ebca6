# Runs the targets of `make test-all` in parallel (see docs/internals/tests.md). For a tag, it also runs the gate, and
# then releases the wheel.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: make ${{ matrix.target }} (${{ matrix.debian }})
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        target: [test, docs, test-simulations, test-integration, test-dashboard, test-wheel]
        debian: [bookworm] # Python 3.11
        include:
          - target: test
            debian: trixie # Python 3.13
          - target: test-simulations
            debian: trixie
    # The tests need Debian, and Node.js for the dashboard. They create namespaces, cgroups and loop devices, run programs from
    # /dev/shm, and mount overlays whose upper directories cannot be on the container's own overlay.
    container:
      image: node:22-${{ matrix.debian }}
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
      - run: make ${{ matrix.target }}

  gate:
    name: make test-gate
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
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
      - run: make test-gate

  # Uses the runner's own systemd, kernel and packages, and the official images.
  install:
    name: install and deploy the tutorial (${{ matrix.runner }})
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-22.04, ubuntu-24.04, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5 # only for the client: it is not on the PATH of an SSH login
        with:
          python-version: "3.12"
      - name: Let the runner log in to itself
        run: |
          sudo apt-get update
          sudo apt-get install --yes openssh-server
          sudo systemctl start ssh
          chmod go-w ~
          install -d -m 700 ~/.ssh
          ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
          install -m 600 ~/.ssh/id_ed25519.pub ~/.ssh/authorized_keys
          ssh -o StrictHostKeyChecking=accept-new 127.0.0.1 true
      - run: packaging/check-installation . "$USER@127.0.0.1"

  # These runners have no Linux server to deploy to.
  client:
    name: client (${{ matrix.runner }}, Python ${{ matrix.python }})
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-latest, windows-latest]
        python: ["3.11", "3.14"]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install .
      - run: python packaging/check-client

  # The build runs third-party code, so it has no permission to write.
  wheel:
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: python3 -m pip wheel --no-deps --wheel-dir dist .
        env:
          PIP_CONSTRAINT: packaging/constraints.txt
      - name: Check that the wheel has the tag's version
        run: ls dist/shoal-"${GITHUB_REF_NAME#v}"-*.whl
      - uses: actions/upload-artifact@v4
        with:
          name: wheel
          path: dist/*.whl

  release:
    needs: [test, gate, install, client, wheel]
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: wheel
      - name: Attach the wheel to the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release view "$GITHUB_REF_NAME" ||
            gh release create "$GITHUB_REF_NAME" --verify-tag --notes "CHANGELOG.md lists the changes and upgrade steps."
          gh release upload "$GITHUB_REF_NAME" shoal-*.whl --clobber
