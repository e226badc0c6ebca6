"""Tests GitOps sync: the cluster deploys a stack from a git repository, regardless of which manager leads."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from cli.compose.find import stack_name
from tests.harness.cluster import DaemonCluster, daemon_cluster, is_manager
from tests.harness.daemon import Daemon
from tests.harness.file_search import files_containing
from tests.harness.git_repository import GitRepository
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.ports import free_port
from tests.harness.registry import docker_registry
from tests.harness.wait import until

COMPOSE_TEMPLATE = "services: {{web: {{image: 'localhost:1/web:{tag}', deploy: {{replicas: 0}}}}}}"
TOKEN = "hush-hush-hush"
STACK_PATH = "/shoal/v1/cluster/stacks/shop"


@pytest.fixture(scope="module")
def shared_cluster() -> Iterator[DaemonCluster]:
    with daemon_cluster(3, flags=("--registry", "localhost:5000")) as nodes:
        yield nodes


@pytest.fixture
def cluster(shared_cluster: DaemonCluster) -> DaemonCluster:
    """Return the cluster with all managers running: start any that an earlier test killed."""
    for node in shared_cluster.daemons:
        if node.process and node.process.poll() is not None:
            node.start()
    until(lambda: all(map(is_manager, shared_cluster.daemons)), "all managers respond", every=0.1)
    shared_cluster.until_nodes(shared_cluster[0], 3, managers=3)
    return shared_cluster


@pytest.fixture
def repository(cluster: DaemonCluster, tmp_path: Path) -> Iterator[tuple[GitRepository, str]]:
    """Serve a git repository over HTTP, and yield it with its URL."""
    source, port = GitRepository(tmp_path / "repository"), str(free_port())
    command = ("-m", "http.server", "-b", "127.0.0.1", "-d", str(source.directory / ".git"), port)
    with subprocess.Popen(cluster[0].inside(sys.executable, *command), stderr=subprocess.DEVNULL) as server:
        url = f"http://127.0.0.1:{port}/"
        try:
            until(
                lambda: run(*cluster[0].inside("curl", "-sf", f"{url}HEAD"), check=False), "the git server is listening"
            )
            yield source, url
        finally:
            server.terminate()


def revision_notes(daemon: Daemon) -> list[str]:
    """Return the notes of the stack's revisions, newest first. The list is empty before the first commit and while there is no leader."""
    if daemon.api_error(STACK_PATH):
        return []
    return [revision["Note"] for revision in reversed(daemon.call_api(STACK_PATH)["Revisions"])]


def is_running(daemon: Daemon, service: str) -> bool:
    tasks = daemon.call_api("/tasks", filters={"service": [service], "desired-state": ["running"]})
    return [task["Status"]["State"] for task in tasks] == ["running"]


def has_sync_error(daemon: Daemon) -> bool:
    return "line 1" in daemon.call_api(STACK_PATH).get("Trouble", "")


def test_synced_services_get_registry_credentials_for_private_images(
    cluster: DaemonCluster, repository: tuple[GitRepository, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (source, url), leader, port = repository, cluster.leader(cluster[0]), free_port()
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "docker"))
    registry = f"localhost:{port}"
    image = f"{registry}/app:1"
    with docker_registry(leader, port, account=("me", TOKEN)):
        refused = leader.shoal("stack", "follow", "--registry-auth", registry, "-p", "private", url)
        assert "run `shoal login` first" in refused.stderr
        leader.shoal("login", "-u", "me", "--password-stdin", registry, stdin=TOKEN)
        leader.docker("load", "-i", str(busybox_archive()))
        leader.docker("tag", "busybox:latest", image)
        assert leader.shoal("push", image).returncode == 0
        service = f"{{image: '{image}', command: sleep 100000, stop_signal: SIGKILL, pull_policy: always}}"
        source.commit({"compose.yaml": f"services: {{app: {service}}}"})
        result = leader.shoal("stack", "follow", "--admin", "--registry-auth", registry, "-p", "private", url)
        assert result.returncode == 0, result.stderr
        until(lambda: is_running(leader, "private_app"), "the private image was pulled", every=0.1)
        assert "@sha256:" in leader.docker("service", "inspect", "private_app"), "the image is pinned by digest"
        assert leader.shoal("down", "-p", "private").returncode == 0
    assert not [file for node in cluster.daemons for file in files_containing(node.directory, TOKEN.encode())]


def test_mounted_files_of_the_repository_are_deployed(
    cluster: DaemonCluster, repository: tuple[GitRepository, str]
) -> None:
    source, url = repository
    leader = cluster.leader(cluster[0])
    for node in cluster.daemons:
        node.docker("load", "-i", str(busybox_archive()))
    mounts = "['../app.conf:/app.conf:ro', './data:/data']"
    service = f"{{image: busybox, pull_policy: never, command: sleep 100000, stop_signal: SIGKILL, volumes: {mounts}}}"

    def read_files() -> str:
        return leader.shoal("exec", "files_app", "cat", "/app.conf", "/data/row").stdout

    def sync_error() -> str:
        return leader.call_api("/shoal/v1/cluster/stacks/files").get("Trouble", "")

    source.commit({"deploy/compose.yaml": f"services: {{app: {service}}}", "app.conf": "one "})
    result = leader.shoal("stack", "follow", "--path", "deploy/compose.yaml", "--every", "1s", "-p", "files", url)
    assert result.returncode == 0, result.stderr
    until(lambda: sync_error() or read_files() == "one ", "the file is mounted", every=0.2)
    assert not sync_error()
    assert leader.shoal("exec", "files_app", "sh", "-c", "printf row >/data/row").returncode == 0
    source.commit({"app.conf": "two "})
    until(lambda: read_files() == "two row", "the file is updated, and the data is kept", every=0.2)

    (source.directory / "app.conf").unlink()
    (source.directory / "app.conf").symlink_to("/etc/passwd")
    source.commit({})
    until(lambda: "../app.conf is outside the repository" in sync_error(), "the symlink is rejected", every=0.2)
    assert leader.shoal("down", "-p", "files").returncode == 0


def test_stack_is_named_as_in_a_clone(cluster: DaemonCluster, repository: tuple[GitRepository, str]) -> None:
    source, url = repository
    leader = cluster.leader(cluster[1])
    manager = next(daemon for daemon in cluster.daemons if daemon is not leader)
    leader.docker("secret", "create", "names", "-", stdin=TOKEN)

    def follow(*flags: str) -> str:
        result = manager.shoal("stack", "follow", *flags, url)
        return result.stdout + result.stderr

    source.commit({"README": ""})
    assert "no compose file found" in follow("--secret", "names")
    source.commit({"docker-compose.yml": "name: ${NAME}", ".env": "NAME=gallery"})
    assert "Stack gallery now follows" in follow("--secret", "names")
    source.commit({"docker-compose.yml": "services: {}"})
    assert "Stack gallery now follows" in follow("--every", "5m")
    assert manager.call_api("/shoal/v1/cluster/stacks/gallery")["Follow"]["Secret"] == "names"
    assert manager.shoal("stack", "follow", "--stop", "gallery").returncode == 0

    default = stack_name("", url)
    source.commit({"deploy/compose.yaml": "services: {}"})
    assert manager.shoal("env", "set", "-p", default, "KEY=1").returncode == 0
    assert f"variables of stack {default}" in follow("--secret", "names", "--path", "deploy")
    assert manager.shoal("env", "unset", "-p", default, "KEY").returncode == 0

    assert "Stack staging now follows" in follow("--secret", "names", "-p", "staging", "--branch", "main")
    assert f"Stack {default} now follows" in follow("--secret", "names")
    assert manager.shoal("stack", "follow", "--stop", "staging").returncode == 0
    assert f"pass -p {default} or -p deploy" in follow("--secret", "names", "--path", "deploy")
    assert manager.shoal("stack", "follow", "--stop", default).returncode == 0


def test_follow_prints_its_files_and_reports_a_commit_that_its_override_file_blocks(
    cluster: DaemonCluster, repository: tuple[GitRepository, str]
) -> None:
    source, url = repository
    leader = cluster.leader(cluster[0])
    follow = ("stack", "follow", "-p", "overridden", url)
    override = "services: {web: {environment: {DEBUG: 'on'}}}"
    compose = "services: {web: {image: 'localhost:1/web:1', deploy: {replicas: 0}}}"
    source.commit({"compose.yaml": compose, "compose.override.yaml": override})

    blocked = leader.shoal(*follow)
    assert "Compose files: compose.yaml, compose.override.yaml\n" in blocked.stdout
    assert (blocked.returncode, "would apply compose.override.yaml" in blocked.stderr) == (1, True), blocked.stderr
    assert leader.api_error("/services/overridden_web")

    assert leader.shoal(*follow, "--yes").returncode == 0
    until(lambda: not leader.api_error("/services/overridden_web"), "the commit is deployed", timeout=60)

    explicit = leader.shoal(*follow, "--path", "compose.yaml")
    assert "Compose files: compose.yaml\n" in explicit.stdout
    assert not explicit.stderr
    assert leader.shoal("stack", "rm", "overridden").returncode == 0


def test_each_commit_is_deployed_once_across_leader_changes(
    cluster: DaemonCluster, repository: tuple[GitRepository, str]
) -> None:
    (source, url), leader = repository, cluster.leader(cluster[1])
    first = f"commit {source.commit({'deploy/compose.yaml': COMPOSE_TEMPLATE.format(tag=1)})[:12]}"
    leader.docker("secret", "create", "token", "-", stdin=TOKEN)
    options = ("--path", "deploy/compose.yaml", "--branch", "main", "--every", "1s", "--secret", "token", "-p", "shop")
    result = leader.shoal("stack", "follow", *options, url)
    assert result.returncode == 0, result.stderr
    until(lambda: revision_notes(leader) == [first], "the first commit is deployed", every=0.1)

    leader.kill()
    second = f"commit {source.commit({'deploy/compose.yaml': COMPOSE_TEMPLATE.format(tag=2)})[:12]}"
    other = next(first for first in cluster.daemons if first is not leader)
    until(lambda: revision_notes(other) == [second, first], "another manager deploys the second one", every=0.1)
    assert other.shoal("stack", "history", "--format", "{{.Note}}", "shop").stdout.splitlines() == [second, first]
    assert "localhost:1/web:2" in other.docker("service", "ls")

    source.commit({"deploy/compose.yaml": "services: {web: {build: .}}"})
    until(lambda: has_sync_error(other), "the sync error is reported", every=0.1)
    assert "Dockerfile does not exist" in other.shoal("stack", "history", "shop").stderr
    third = f"commit {source.commit({'deploy/compose.yaml': COMPOSE_TEMPLATE.format(tag=3)})[:12]}"
    until(
        lambda: revision_notes(other) == [third, second, first], "the fixed commit is deployed", timeout=60, every=0.1
    )

    assert other.shoal("stack", "follow", "--stop", "shop").returncode == 0
    assert "Following" not in other.shoal("stack", "history", "shop").stderr
    assert not [file for first in cluster.daemons for file in files_containing(first.directory, TOKEN.encode())]


def test_commit_with_an_old_spelling_fails_with_its_file_and_line(
    cluster: DaemonCluster, repository: tuple[GitRepository, str]
) -> None:
    (source, url), leader = repository, cluster.leader(cluster[1])
    source.commit({"compose.yaml": "services:\n  web:\n    image: app\n    x-shoal: {one_by_one: true}"})
    expected = "compose.yaml, line 4: services.web.x-shoal: one_by_one was renamed: use ordered_start"

    leader.shoal("stack", "follow", "-p", "renamed", url)
    until(lambda: expected in leader.shoal("stack", "history", "renamed").stderr, "the error is reported", every=0.1)
    assert leader.shoal("stack", "follow", "--stop", "renamed").returncode == 0
