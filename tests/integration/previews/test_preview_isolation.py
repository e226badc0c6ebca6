"""Deploys production and two previews from one file, and checks their names, writes and survival on two real nodes.

On the shared network, a deploy user's stack joins them. Production's `db` has a `container_name`, which the others keep as an alias.
"""

import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from examples.lab.hosts import Host
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers
from tests.harness.wait import until

pytestmark = pytest.mark.long

COMPOSE_FILE = """
x-defaults: &defaults
  image: busybox
  stop_signal: SIGKILL
  restart: always
  dns: 127.0.0.1  # unknown names fail immediately
services:
  web:
    <<: *defaults
    command: sleep 100000
    deploy: {placement: {constraints: [node.role==manager]}, update_config: {monitor: 1s}}
  db:
    <<: *defaults
    container_name: PROJECT-db
    command: [nc, -ll, -p, "5432", -e, sh, -c, "read row; echo $$row >>/rows; echo stored"]
    deploy: {placement: {constraints: [node.role==worker]}, update_config: {monitor: 1s}}
networks:
  default: NETWORK
"""
OVERRIDE_FILE = "services: {db: {container_name: !reset null, networks: {default: {aliases: [PROJECT-db]}}}}"
MEMORY_FILE = """
services:
  app:
    image: busybox
    stop_signal: SIGKILL
    command: [sh, -c, "mkfifo /size /pipe; sleep 100000 </pipe & read size </size; exec dd if=/dev/zero bs=$$size count=1 >/pipe"]
    deploy: {placement: {constraints: [node.role==worker]}, update_config: {monitor: 1s}}
"""
ALL_CONTAINERS = "cd /sys/fs/cgroup/memory/docker 2>/dev/null || cd /sys/fs/cgroup/docker"


@dataclass
class Site:
    manager: Host
    worker: Host
    project: str
    stacks: list[str]
    has_one_network: bool

    def resolve(self, stack: str, name: str) -> set[str]:
        output = run_in(self.manager, f"{stack}_web", f"nslookup -type=a {name}. || true")
        answers = output.partition("Name:")[2].splitlines()
        return {line.split()[1] for line in answers if line.startswith("Address")}

    def find_vips(self, service: str) -> set[str]:
        vips = call_host_api(self.manager, f"/services/{service}")["Endpoint"]["VirtualIPs"]
        return {vip["Addr"].partition("/")[0] for vip in vips}


def run_in(host: Host, service: str, script: str) -> str:
    (container,) = service_containers(host, service)
    return host.docker("exec", container, "sh", "-c", script)


@pytest.fixture(scope="module")
def cluster_lab() -> Iterator[ClusterLab]:
    with lab(1, 1, "--cgroup-parent", "/docker") as running:
        yield running


def deploy_as_user(manager: Host, stack: str, files: list[Path]) -> None:
    shoal = (sys.executable, "-m", "shoal")
    manager.run(*shoal, "cluster", "api", "enable")
    token = manager.shoal("user", "create", "ann", "--role", "deploy", "--stack", stack, "--token").strip()
    manager.run("tee", "/tmp/ca.pem", stdin=manager.shoal("swarm", "ca"))
    for file in files:
        manager.run("tee", f"/tmp/{file.name}", stdin=file.read_text())

    address = call_host_api(manager, "/info")["Swarm"]["NodeAddr"]
    variables = (f"SHOAL_HOST=tcp://{address}:2376", "SHOAL_CERT_PATH=/tmp", f"SHOAL_TOKEN={token}")
    manager.run("env", *variables, *shoal, "up", "-p", stack, "--wait", *(f"-f/tmp/{file.name}" for file in files))


@pytest.fixture(scope="module", params=["default", "listed", "shared"])
def site(cluster_lab: ClusterLab, request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Site:
    manager, worker = cluster_lab.hosts
    kind = request.param
    project = f"{kind}shop"
    network = {}
    manager.shoal("preview", "create", f"{project}-pr", "--domain", f"{project}.internal")
    if kind != "default":
        labels = ["--label", "shoal.shared="] if kind == "shared" else []
        manager.docker("network", "create", "-d", "overlay", *labels, kind)
        manager.shoal("preview", "create", f"{project}-pr", "--network", kind)
        network = {"name": kind, "external": True}

    base = tmp_path_factory.mktemp(project) / "compose.yaml"
    base.write_text(COMPOSE_FILE.replace("PROJECT", project).replace("NETWORK", json.dumps(network)))
    override = base.with_name("confined.yaml")
    override.write_text(OVERRIDE_FILE.replace("PROJECT", project))

    stacks = [project, f"{project}-pr-1", f"{project}-pr-2"]
    manager.shoal("up", f"-f{base}", "-p", project, "--wait")
    for preview in stacks[1:]:
        manager.shoal("up", f"-f{base}", f"-f{override}", "-p", preview, "--wait")
    if kind == "shared":
        deploy_as_user(manager, "staging", [base, override])
        stacks.append("staging")
    return Site(manager, worker, project, stacks, has_one_network=bool(network))


def test_compose_names_resolve_to_the_own_stack(site: Site) -> None:
    for stack in site.stacks:
        for name in ("db", f"{site.project}-db"):
            assert site.resolve(stack, name) == site.find_vips(f"{stack}_db")
        own_address = run_in(site.manager, f"{stack}_web", "hostname -i").split()
        assert site.resolve(stack, "web") == site.resolve(stack, "tasks.web") == {*own_address}


def test_full_names_resolve_wherever_the_network_reaches(site: Site) -> None:
    for client in site.stacks:
        for owner in site.stacks:
            is_reachable = site.has_one_network or client == owner
            expected = site.find_vips(f"{owner}_db") if is_reachable else set()
            assert site.resolve(client, f"{owner}_db") == expected


def test_stack_without_a_database_resolves_only_that_of_production(site: Site) -> None:
    network = call_host_api(site.manager, f"/services/{site.project}_db")["Endpoint"]["VirtualIPs"][0]["NetworkID"]
    stack = f"{site.project}tools"
    options = ("--name", f"{stack}_web", "--network", network, "--constraint", "node.role==manager")
    site.manager.docker("service", "create", "-d", *options, "busybox", "sleep", "100000")
    until(lambda: service_containers(site.manager, f"{stack}_web"), "the client starts")

    for name, service in (("web", "web"), ("db", "db"), (f"{site.project}-db", "db")):
        assert site.resolve(stack, name) == site.find_vips(f"{site.project}_{service}")


def test_each_write_reaches_only_the_own_database(site: Site) -> None:
    names = ("db", "tasks.db", f"{site.project}-db")
    for stack in site.stacks:
        for name in names:
            assert "stored" in run_in(site.manager, f"{stack}_web", f"echo {stack}/{name} | nc -w 30 {name} 5432")
    for stack in site.stacks:
        assert run_in(site.worker, f"{stack}_db", "cat /rows").split() == [f"{stack}/{name}" for name in names]


def test_production_survives_when_memory_runs_out(cluster_lab: ClusterLab, tmp_path: Path) -> None:
    """Production has by far the largest process, which the kernel would otherwise choose."""
    manager, worker = cluster_lab.hosts
    (tmp_path / "compose.yaml").write_text(MEMORY_FILE)
    manager.shoal("preview", "create", "big-pr", "--domain", "big.internal")
    previews = ("big-pr-1", "big-pr-2")
    for stack in ("big", *previews):
        manager.shoal("up", f"-f{tmp_path}/compose.yaml", "-p", stack, "--wait")
    production = service_containers(worker, "big_app")

    def allocate(stack: str, mebibytes: int) -> None:
        run_in(worker, f"{stack}_app", f"echo {mebibytes}M >/size")

    def holds(stack: str, mebibytes: int) -> bool:
        return int(run_in(worker, f"{stack}_app", "grep VmRSS /proc/1/status").split()[1]) >= mebibytes << 10

    for stack in previews:
        allocate(stack, 60)
    until(lambda: all(holds(stack, 60) for stack in previews), "the previews hold their memory")
    limit_free_memory(worker, 160 << 20)
    allocate("big", 200)

    until(lambda: "137" in list_task_errors(manager), "the kernel kills a task")
    assert service_containers(worker, "big_app") == production
    until(lambda: holds("big", 200), "production gets its memory")
    manager.shoal("down", "-p", "big")


def list_task_errors(manager: Host) -> str:
    return " ".join(task["Status"].get("Err", "") for task in call_host_api(manager, "/tasks"))


def limit_free_memory(host: Host, free_bytes: int) -> None:
    """Limit the host's containers together, as a small server without swap does."""
    script = f"""
        {ALL_CONTAINERS}
        if [ -e memory.max ]; then
            echo 0 >memory.swap.max
            echo $(($(cat memory.current) + {free_bytes})) >memory.max
        else
            echo 0 >memory.swappiness
            echo $(($(cat memory.usage_in_bytes) + {free_bytes})) >memory.limit_in_bytes
        fi
    """
    host.run("sh", "-ec", script)
