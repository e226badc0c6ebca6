# Every target sets up what it needs. docs/internals/tests.md describes the test targets.
PY := .venv/bin/python
export PATH := $(CURDIR)/.venv/bin:$(PATH):/usr/sbin:/sbin
# Keep bytecode: compiling the tests would take half of a short run.
export PYTHONDONTWRITEBYTECODE :=
# No test needs the system's CA certificates, and loading them is a sixth of a daemon's startup. Go programs such as docker are
# short-lived, and would spend a fifth of their CPU time starting threads for more processors.
# SHUFFLE=SEED runs the tests in a random order.
PYTEST := SSL_CERT_FILE=/dev/null GOMAXPROCS=1 $(PY) -m pytest -q $(SHUFFLE:%=--shuffle=%)
# Only tests with the `rerun` marker are rerun. A test that hangs prints its stack and exits its process.
GUARDED_PYTEST := $(PYTEST) -p tests.harness.rerun -o faulthandler_timeout=900 -o faulthandler_exit_on_timeout=true
PARALLEL := --dist loadfile --no-loadscope-reorder --max-worker-restart 2
CONSTRAINTS := PIP_CONSTRAINT=packaging/constraints.txt

# Lists the files in the suites $(2) that have the marker $(1). With `pytest -m`, every worker would import the others too.
marked = $(sort $(shell grep -rlwF --include='test_*.py' --exclude-dir=node_modules pytest.mark.$(1) $(2:%=tests/%)))

# The directories of `make test`, and those with a target of their own. `make test-integration` runs all others.
QUICK_SUITES := smoke lint simulation unit
# The long simulations and exhaustive checks in the quick suites. `make test-simulations` runs them.
LONG_TESTS = $(call marked,long,$(QUICK_SUITES))
# The long integration tests that `make test-labs` runs before a release. Those of fencing and of earlier releases stay in CI.
LONG_LABS = $(call marked,long,comparison conformance integration soak)
SEPARATE_SUITES := apps dashboard databases projects release servers vms

.PHONY: setup update-constraints demo demo-single dashboard docs lab lab-vms lint unit compiled
.PHONY: test test-all test-remainder test-simulations test-integration test-dashboard test-wheel test-vm-smoke
.PHONY: test-release test-aging test-alerts test-ansible test-apps test-arm64 test-builds test-compose test-databases test-deploys test-debian test-disturbances test-failure-table test-haproxy test-labs test-node test-platforms test-postgres-ha test-projects test-released test-s3 test-sequences test-server-life test-servers test-traefik test-windows test-workflow test-vms
.PHONY: test-gate test-promises test-first-site test-cgroup-v2 test-host-profiles
# The targets share .venv, apt and the processors.
.NOTPARALLEL:

setup:
	@packaging/setup

update-constraints: setup
	packaging/update-constraints

# Fails a site over in a three-node cluster. Runs the single-node demo instead if this machine cannot host the lab.
demo:
	@packaging/setup demo
	@examples/demo/run

demo-single:
	@packaging/setup demo
	@examples/demo/single

# Builds the page that `shoal dashboard` serves. Nothing else in Shoal needs Node.js.
dashboard:
	@packaging/dashboard

# Builds the manual as a site, and fails on broken links and anchors.
docs:
	@packaging/setup docs
	.venv/docs/bin/python -m docs.stage_site
	.venv/docs/bin/zensical build --strict --config-file build/docs/mkdocs.yml
	@echo "To read it, run: python3 -m http.server --bind 127.0.0.1 --directory build/docs/site"

lab: setup
	@examples/lab/lab up

lab-vms:
	@packaging/setup vms
	@examples/lab/lab up --vms

lint: setup
	@$(PYTEST) tests/lint

unit: setup
	@$(GUARDED_PYTEST) -n 2 $(PARALLEL) tests/unit

# Run before each commit. Every worker collects all tests, so a third one would cost more than it saves.
test: setup
	@$(GUARDED_PYTEST) -n 2 $(PARALLEL) $(LONG_TESTS:%=--ignore %) $(QUICK_SUITES:%=tests/%)

test-simulations: setup
	$(GUARDED_PYTEST) -n 2 $(PARALLEL) $(LONG_TESTS)

# A missing program or kernel feature fails these targets on any machine: see tests/harness/skips.py.
test-all test-remainder test-gate test-release: export CI := true

# Everything that CI runs.
test-all: test test-remainder
test-remainder: docs test-simulations test-integration test-dashboard test-wheel

# Everything else, including the searches on fresh seeds. It takes several hours, and runs weekly.
test-release: test-gate test-host-profiles test-platforms test-labs test-aging test-arm64 test-builds test-compose test-node test-ansible test-alerts test-debian test-haproxy test-apps test-databases test-postgres-ha test-deploys test-projects test-released test-s3 test-sequences test-disturbances test-server-life test-failure-table test-servers test-traefik test-windows test-workflow test-vms

# Blocks a release: one fixed scenario for each promise of the README. None may be skipped.
test-gate: export SHOAL_RELEASE_GATE := true
test-gate: test-first-site test-promises test-vm-smoke test-cgroup-v2

# A scenario gets longer than other tests before it counts as hung, because it may have to build an image first.
test-promises:
	@packaging/setup databases
	@packaging/setup apps
	packaging/peer
	packaging/peer sid
	APPS="django wordpress php" $(GUARDED_PYTEST) -o faulthandler_timeout=2700 -n 3 $(PARALLEL) --durations 20 \
	    $$(grep '^tests/' tests/gate.txt)

# Playwright cannot share a process with asynchronous tests.
BROWSER_LABS = $(call marked,browser_lab,dashboard)
test-first-site:
	@packaging/setup databases
	@packaging/setup browser
	@packaging/dashboard
	$(GUARDED_PYTEST) $(BROWSER_LABS)

# Compiles changed tests once, half of them on each processor. Otherwise every xdist worker would compile all of them.
COMPILED := .venv/compiled
compiled: setup
	@[ -e $(COMPILED) ] && [ -z "$$(find tests -name '*.py' -newer $(COMPILED) -print -quit)" ] || { \
	$(PYTEST) --collect-only tests/integration/[a-i]*/ >/dev/null 2>&1 & \
	$(PYTEST) --collect-only tests/integration/[j-z]*/ tests/conformance tests/soak >/dev/null 2>&1; \
	wait; touch $(COMPILED); }

# These tests mostly wait for daemons, so it takes five workers to keep two processors busy.
test-integration: compiled
	$(GUARDED_PYTEST) -n 5 $(PARALLEL) --durations 20 $(LONG_LABS:%=--ignore %) \
	    $(addprefix --ignore tests/,$(QUICK_SUITES) $(SEPARATE_SUITES)) tests

test-labs: compiled
	@packaging/setup databases
	$(GUARDED_PYTEST) -n 5 $(PARALLEL) $(LONG_LABS)

test-dashboard:
	@packaging/setup browser
	@packaging/dashboard
	cd dashboard && npm run check
	cd tests/dashboard && npm ci --no-audit --no-fund --silent
	$(GUARDED_PYTEST) -n 2 $(PARALLEL) $(addprefix --ignore=,$(BROWSER_LABS)) tests/dashboard

test-wheel: setup
	$(PY) -m pytest -q tests/release/wheel

test-vm-smoke:
	@packaging/setup vms
	@packaging/setup databases
	$(PY) -m pytest -q -p tests.harness.rerun tests/vms/test_systemd_smoke.py

test-node:
	@packaging/setup node
	cd tests/release/node && npm ci --no-audit --no-fund --silent
	$(PYTEST) tests/release/node

# Ansible gets its own environment: it is a 60 MB download and takes 500 MB of disk.
test-ansible: setup
	[ -x .venv/ansible/bin/pip ] || $(PY) -m venv .venv/ansible
	$(CONSTRAINTS) .venv/ansible/bin/pip install --quiet --disable-pip-version-check ansible docker requests
	$(PYTEST) tests/release/ansible

test-arm64:
	@packaging/setup arm64
	$(PY) -m pytest -q tests/release/arm64

test-alerts: setup
	$(PYTEST) tests/release/alerts

test-s3: setup
	$(PYTEST) tests/release/s3

# Finds functions in the client that macOS or Windows lack.
test-platforms: setup
	for platform in darwin win32; do .venv/bin/mypy --platform $$platform --no-warn-unreachable --cache-dir /dev/null -p cli || exit; done

test-windows:
	@packaging/setup wine
	$(PY) -m pytest -q tests/release/windows

test-workflow: setup
	program=$$($(PY) -m tests.harness.conda actionlint actionlint) && "$$program" .github/workflows/*.yml && \
	for guide in ci previews; do sed -n '/^name: /,/^```/p' docs/guides/$$guide.md | sed '$$d' | "$$program" - || exit; done

test-servers: setup
	packaging/firewalls
	packaging/peer
	packaging/peer sid
	$(PYTEST) tests/servers --ignore tests/servers/aging --ignore tests/servers/test_host_profiles.py

test-host-profiles: setup
	$(PYTEST) tests/servers/test_host_profiles.py

test-projects:
	@packaging/setup databases
	$(PYTEST) tests/projects

# Runs the previous release's guides in every setup, and then those that need several hosts or real applications.
test-released:
	@packaging/setup databases
	packaging/peer
	packaging/peer sid
	ALL_SETUPS=1 $(PYTEST) tests/released
	$(PY) -m tests.released.replay

# Takes real applications through updates and failures. APPS="django sqlite" selects some.
test-apps:
	@packaging/setup apps
	$(PYTEST) -vv --exitfirst --capture=no tests/apps

test-traefik: setup
	$(PYTEST) tests/release/traefik

# Compares `shoal up` with Compose on Docker Engine, and with the newest Docker Compose instead of Debian's.
test-compose: setup
	packaging/peer
	$(PYTEST) tests/release/compose tests/release/development
	$(PY) -m tests.comparison --steps 2000 --shrink
	$(PY) -m tests.comparison --swarm --steps 1000 --shrink
	program=$$($(PY) -m tests.harness.conda docker-compose docker-compose) && "$$program" version && \
	    COMPOSE_PROGRAM=$$program $(PYTEST) tests/integration/stacks/test_compose_parity.py

# Compares 1,000 generated builds with BuildKit's on fresh seeds, four per step.
test-builds: setup
	$(PY) -m tests.comparison.builds --steps 250
	$(PYTEST) tests/release/builds

test-debian:
	@packaging/setup vms
	$(PY) -m pytest -q tests/release/distributions

# Runs the proxy's tests with Debian 13's HAProxy instead of the installed one.
test-haproxy:
	@packaging/setup vms
	@packaging/setup browser
	@packaging/dashboard
	$(PYTEST) tests/release/browser
	$(PY) -m tests.release.distributions.haproxy .venv/haproxy
	PATH=$(CURDIR)/.venv/haproxy:$$PATH $(PYTEST) tests/release/browser tests/unit/worker/proxy \
	    $(call marked,debian_haproxy,conformance integration)

# Runs random user commands on fresh seeds, in virtual time and in the lab.
test-sequences: setup
	$(PY) -m tests.simulation.sequences --steps 10000 --shrink
	$(PY) -m tests.simulation.sequences --steps 100 --lab

# Disturbs simulated clusters on fresh seeds, and checks that Shoal causes no outage.
test-disturbances: setup
	$(PY) -m tests.simulation.disturbances --steps 10000

# Deploys a changing image 200 times, and checks disk usage and rollbacks.
test-deploys: setup
	$(PY) -m tests.soak.deploys

# Replicates, fails over, moves and restores the volumes of databases under load, ROUNDS times each.
ROUNDS := 3
test-databases:
	@packaging/setup databases
	$(PY) -m pytest -m slow tests/databases/test_full_node.py
	$(PY) -m pytest -q tests/databases/test_recover_to.py
	$(PY) -m tests.databases --copies $(ROUNDS) --losses $(ROUNDS) --moves $(ROUNDS) --restores $(ROUNDS)
	$(PY) -m tests.databases.operations postgres --tour
	$(PY) -m tests.databases.operations mariadb --tour

# Reboots, restores and replaces servers at random: STEPS events each on two and three servers, on fresh seeds.
# Then applies DISTURBANCES that must neither cause an outage nor let one last, to each of five clusters.
STEPS := 50
DISTURBANCES := 24
test-server-life:
	@packaging/setup databases
	$(PY) -m tests.databases.operations life --servers 2 --steps $(STEPS)
	$(PY) -m tests.databases.operations life --servers 3 --steps $(STEPS)
	$(PY) -m tests.databases.operations disturbances --servers 1 --steps $(DISTURBANCES)
	$(PY) -m tests.databases.operations disturbances --servers 2 --steps $(DISTURBANCES)
	$(PY) -m tests.databases.operations disturbances --servers 3 --steps $(DISTURBANCES)
	$(PY) -m tests.databases.operations disturbances --servers 3 --managers 1 --steps $(DISTURBANCES)
	$(PY) -m tests.databases.operations disturbances --servers 4 --steps $(DISTURBANCES)
	$(PYTEST) tests/databases/life

# Verifies each row of the manual's failure table. The scenarios mostly wait for timeouts, so four run at a time.
test-failure-table:
	@packaging/setup databases
	$(PYTEST) -n 4 --maxschedchunk 1 -rP tests/databases/predictions

# Runs the guides' procedures in random order on one cluster, on a fresh seed. Then tests that each check can fail.
PROCEDURES := 100
test-aging:
	@packaging/setup databases
	@packaging/setup browser
	@packaging/dashboard
	$(PY) -m tests.servers.aging --steps $(PROCEDURES)
	$(PYTEST) tests/servers/aging

test-postgres-ha:
	@packaging/setup vms
	$(PY) -m pytest -q tests/databases/test_postgres_ha.py

# Runs integration tests in an emulated machine with cgroup v2.
CGROUP_V2_TESTS = -m cgroup_v2 $(call marked,cgroup_v2,integration)
test-cgroup-v2:
	@packaging/setup vms
	@packaging/setup databases
	SSL_CERT_FILE=/dev/null $(PY) -m tests.vms.guest -v $(CGROUP_V2_TESTS)

test-vms:
	@packaging/setup vms
	$(PY) -m pytest -q tests/vms --ignore tests/vms/test_systemd_smoke.py
