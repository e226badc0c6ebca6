"""Tests that `shoal up` lifts Swarm's restrictions: names, braces, labels, Docker's socket and `pre_start`."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness import api
from tests.harness.cluster import daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.plugins import DockerCli, requires_plugin
from tests.harness.wait import until

IDLE = "image: busybox, command: sleep 100000, stop_signal: SIGKILL"
LONG_NAME = "subscription-consumer-for-generic-metrics-and-all-the-counters"


class Project:
    """Runs `shoal compose` on the project `shop`."""

    def __init__(self, shoald: Daemon, directory: Path) -> None:
        self.shoald = shoald
        self.file = directory / "compose.yaml"
        self.prefix = ("compose", "-f", str(self.file), "-p", "shop")

    def run(self, *arguments: str) -> str:
        result = self.shoald.shoal(*self.prefix, *arguments)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout.strip()

    def deploy(self, text: str) -> None:
        self.file.write_text(text)
        self.run("up", "-d")


@pytest.fixture
def project(shoald: Daemon, tmp_path: Path) -> Iterator[Project]:
    shop = Project(shoald, tmp_path)
    yield shop
    shop.run("down", "-v")


def containers_of(shoald: Daemon, service: str) -> list[str]:
    labels = ("com.docker.compose.project=shop", f"com.docker.compose.service={service}")
    return shoald.docker("ps", "-q", *(f"--filter=label={label}" for label in labels)).split()


def test_services_are_known_by_their_names_in_the_file(project: Project) -> None:
    project.deploy(f"""
services:
  laravel.test: {{{IDLE}, environment: {{SUBJECT: "Hi {{{{ .Name }}}} from {{{{.Task.Slot}}}}"}}}}
  {LONG_NAME}: {{{IDLE}, depends_on: [laravel.test]}}
""")
    assert project.run("exec", "-T", "laravel.test", "sh", "-c", "echo $SUBJECT") == "Hi {{ .Name }} from 1"
    assert project.run("ps", "--services").split() == ["laravel.test", LONG_NAME]
    for source, target in (("laravel.test", LONG_NAME), (LONG_NAME, "laravel.test")):
        assert f"Name:\t{target}" in project.run("exec", "-T", source, "nslookup", "-type=a", f"{target}.")

    before = containers_of(project.shoald, "laravel.test")
    project.run("up", "-d", "laravel.test")
    assert len(before) == len(containers_of(project.shoald, LONG_NAME)) == 1
    assert containers_of(project.shoald, "laravel.test") == before


@requires_plugin("compose")
def test_docker_compose_leaves_the_containers_alone(project: Project, tmp_path: Path) -> None:
    project.deploy(f"services: {{web: {{{IDLE}, network_mode: none}}}}")
    [task_container] = containers_of(project.shoald, "web")
    docker = DockerCli(project.shoald, tmp_path)
    for arguments, count in ((("up", "-d"), 2), (("down", "--remove-orphans"), 1)):
        result = docker.run(*project.prefix, *arguments)
        assert result.returncode == 0, result.stderr
        containers = containers_of(project.shoald, "web")
        assert task_container in containers
        assert len(containers) == count


def test_pre_start_hooks_run_once_in_order_and_guard_the_start(project: Project) -> None:
    text = f"""
services:
  web:
    {{{IDLE}, scale: 2, volumes: ["data:/data"], environment: {{WORD: first}}, pre_start: [
      {{command: [sh, -c, "echo $$WORD >>/data/log"]}},
      {{command: [sh, -c, "echo $$WORD >>/data/log"], image: busybox, environment: {{WORD: second}}}}]}}
volumes: {{data: {{}}}}
"""
    project.deploy(text)
    project.deploy(text.replace("scale: 2", "scale: 3"))
    assert project.run("exec", "-T", "web", "cat", "/data/log").split() == ["first", "second"]

    before = containers_of(project.shoald, "web")
    project.file.write_text(
        text.replace("echo $$WORD >>/data/log", "echo broken; exit 7").replace("scale: 2", "scale: 3")
    )
    result = project.shoald.shoal(*project.prefix, "up", "-d")
    assert result.returncode == 1
    assert "web-pre_start-0" in result.stderr
    assert "has no effect" not in result.stderr
    assert containers_of(project.shoald, "web") == before


def test_manual_job_runs_only_on_request_and_after_its_dependencies(project: Project) -> None:
    job = 'image: busybox, volumes: ["data:/data"], triggers: {manual: true}'
    text = f"""
services:
  web: {{{IDLE}, volumes: ["data:/data"]}}
jobs:
  prepare: {{{job}, command: [sh, -c, "echo prepare >>/data/log"]}}
  seed: {{{job}, command: [sh, -c, "echo seed >>/data/log"], depends_on: [prepare]}}
volumes: {{data: {{}}}}
"""
    project.deploy(text)
    project.run("run", "-T", "seed")
    project.deploy(text)
    project.run("run", "-T", "--no-deps", "seed")

    project.file.write_text(text.replace("echo prepare >>/data/log", "exit 7"))
    result = project.shoald.shoal(*project.prefix, "run", "-T", "seed")
    assert result.returncode == 7
    assert "seed was not run" in result.stderr
    assert project.run("exec", "-T", "web", "cat", "/data/log").split() == ["prepare", "seed", "seed"]


def test_umask_applies_to_the_process_and_to_commands(project: Project) -> None:
    command = '[sh, -c, "umask >/mask; exec sleep 100000"]'
    text = f"services: {{web: {{image: busybox, stop_signal: SIGKILL, umask: 027, command: {command}, annotations: [a=b]}}}}"
    project.deploy(text)
    script = "until [ -s /mask ]; do sleep 0.1; done; cat /mask; umask"
    assert project.run("exec", "-T", "-u", "1000:0", "web", "sh", "-c", script).split() == ["0027", "0027"]
    assert project.shoald.docker("ps", "-q", "--filter=annotation=a=b").split() == containers_of(project.shoald, "web")
    assert not project.shoald.docker("ps", "-q", "--filter=annotation=a=c")


def test_service_without_its_name_as_alias_resolves_only_by_other_names(project: Project) -> None:
    networks = "{default: {use_service_name_alias: false, aliases: [other]}}"
    project.deploy(f"services: {{web: {{{IDLE}}}, db: {{{IDLE}, networks: {networks}}}}}")

    def resolves(name: str) -> bool:
        lookup = ("exec", "-T", "web", "nslookup", "-type=a", "-timeout=1", "-retry=1", f"{name}.")
        return project.shoald.shoal(*project.prefix, *lookup).returncode == 0

    until(lambda: resolves("other"), "the alias resolves")
    assert not resolves("db")


def test_container_name_and_socket_follow_a_task_to_a_worker(tmp_path: Path) -> None:
    text = f"""
services:
  db: {{{IDLE}, container_name: postgres, network_mode: none, hostname: ROLE,
    volumes: ["/var/run/docker.sock:/docker.sock:ro"], deploy: {{placement: {{constraints: [node.role==ROLE]}}}}}}
"""
    with daemon_cluster(1, 1) as cluster:
        cluster.load()
        manager, worker = cluster.daemons
        project = Project(manager, tmp_path)
        for role in ("manager", "worker"):  # the manager keeps the stopped container, which still has the name
            project.deploy(text.replace("ROLE", role))
            assert manager.docker("exec", "postgres", "cat", "/etc/hostname") == f"{role}\n"
        assert manager.shoal("exec", "postgres", "cat", "/etc/hostname").stdout == "worker\n"

        socket = Path(f"/proc/{manager.call_api('/containers/postgres/json')['State']['Pid']}/root/docker.sock")
        assert api.request_json(socket, "/info")["Swarm"]["NodeID"] == cluster.node_id(worker)

        worker.stop()
        worker.start()
        until(lambda: socket.exists() and socket.samefile(worker.socket), "the container has the new socket")
        assert api.request_json(socket, "/info")["Swarm"]["NodeID"] == cluster.node_id(worker)
        assert " /docker.sock ro," in (socket.parents[1] / "mountinfo").read_text()
        project.run("down")
