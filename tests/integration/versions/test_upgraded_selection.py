"""After an upgrade, a deploy removes only what was deleted from its own files, although 0.8.0 did not record those.

All tests share one upgraded node. Each has its own stack.
"""

import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.harness.git_repository import GitRepository
from tests.harness.git_server import RemoteRepository, git_server
from tests.harness.images import busybox_archive
from tests.harness.lab import call_host_api
from tests.harness.release import PREVIOUS_RELEASE, VersionedHost, booted_lab, install_release
from tests.harness.wait import until
from tests.projects.project import Project, Target

pytestmark = pytest.mark.slow

IDLE = {"image": "busybox", "pull_policy": "never", "command": "sleep 9999", "stop_signal": "SIGKILL"}
BOTH_FILES = ("-f", "compose.yaml", "-f", "tools.yaml")
MERGED_STACKS = ("matching", "foreign", "legacy")  # deployed by one command with both files
SPLIT_STACK = "split"  # deployed by one command for each file
FOLLOWED_STACK = "followed"  # has only compose.yaml


def declare(*services: str) -> str:
    return json.dumps({"services": dict.fromkeys(services, IDLE)})


def with_old_client(project: Project) -> Project:
    return replace(project, client_source=install_release(PREVIOUS_RELEASE) / "source")


def deploy(project: Project, *arguments: str) -> str:
    """Return the notes and warnings too."""
    result = project.try_shoal("up", "--detach", *arguments)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout + result.stderr


@dataclass(frozen=True)
class Node:
    host: VersionedHost
    home: Path
    repository: RemoteRepository

    def open_checkout(self, stack: str, directory: str = "") -> Project:
        return Project(Target([self.host], is_local=False), stack, self.home / (directory or stack), self.home)

    def list_tasks(self, stack: str) -> dict[str, str]:
        """Return the ID of each service's task, by compose key, once all of them run."""
        label = f"com.docker.stack.namespace={stack}"
        names = [each["Spec"]["Name"] for each in call_host_api(self.host, "/services", filters={"label": [label]})]
        return {name.removeprefix(f"{stack}_"): self._wait_for_task(name) for name in names}

    def _wait_for_task(self, service: str) -> str:
        def list_running() -> list[str]:
            tasks = call_host_api(self.host, "/tasks", filters={"service": [service], "desired-state": ["running"]})
            return [task["ID"] for task in tasks if task["Status"]["State"] == "running"]

        [task] = until(list_running, f"{service} runs", timeout=60, every=0.2)
        assert len(call_host_api(self.host, "/tasks", filters={"service": [service]})) == 1, f"{service} restarted"
        return task


def deploy_stacks(node: Node) -> None:
    for stack in (*MERGED_STACKS, SPLIT_STACK):
        project = with_old_client(node.open_checkout(stack))
        project.write({"compose.yaml": declare("web", "worker"), "tools.yaml": declare("admin", "cron")})
        if stack == SPLIT_STACK:
            deploy(project)
            deploy(project, "-f", "tools.yaml", "admin", "cron")  # without names, 0.8.0 would remove the others
        else:
            deploy(project, *BOTH_FILES)

    node.repository.push({"compose.yaml": declare("web", "worker")})
    node.host.shoal("stack", "follow", "--every", "1h", node.repository.url)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with booted_lab(managers=1, workers=0) as lab, git_server(lab) as server:
        [host] = lab.hosts
        host.install(PREVIOUS_RELEASE)
        host.start()
        lab.load(busybox_archive())
        lab.cluster.form()
        lab.cluster.ask("swarm", "update", "--dispatcher-heartbeat", "120s", timeout=60)  # tolerates a busy machine

        node = Node(host, tmp_path_factory.mktemp("home"), server.repository(FOLLOWED_STACK))
        deploy_stacks(node)
        until(lambda: node.list_tasks(FOLLOWED_STACK), "the first commit is deployed", timeout=120, every=0.2)
        for stack in (*MERGED_STACKS, SPLIT_STACK):
            assert len(node.list_tasks(stack)) == 4
        host.assert_runs_release()

        host.install_current()
        host.stop()
        host.start()
        lab.cluster.until_ready()
        yield node


def without(tasks: dict[str, str], *removed: str) -> dict[str, str]:
    assert tasks.keys() >= {*removed}
    return {key: task for key, task in tasks.items() if key not in removed}


def test_first_deploy_of_the_same_files_removes_the_deleted_services(node: Node) -> None:
    tasks = node.list_tasks("matching")
    project = node.open_checkout("matching")
    project.write({"compose.yaml": declare("web"), "tools.yaml": declare("admin")})

    deploy(project, *BOTH_FILES)
    assert node.list_tasks("matching") == without(tasks, "worker", "cron")


def test_deploy_of_one_file_removes_nothing_of_the_other(node: Node) -> None:
    tasks = node.list_tasks(SPLIT_STACK)
    project = node.open_checkout(SPLIT_STACK)
    project.write({"compose.yaml": declare("web"), "tools.yaml": declare("admin")})

    assert "leaving web, worker alone" in deploy(project, "-f", "tools.yaml")
    assert node.list_tasks(SPLIT_STACK) == without(tasks, "cron")

    assert "leaving admin alone" in deploy(project)
    assert node.list_tasks(SPLIT_STACK) == without(tasks, "cron", "worker")


def test_deploy_from_another_directory_or_file_removes_nothing(node: Node) -> None:
    tasks = node.list_tasks("foreign")
    elsewhere = node.open_checkout("foreign", "elsewhere")
    elsewhere.write({"compose.yaml": declare("blog"), "tools.yaml": declare("report")})
    assert "leaving admin, cron, web, worker alone" in deploy(elsewhere, *BOTH_FILES)

    project = node.open_checkout("foreign")
    project.write({"restore.yaml": declare("restore")})
    assert "leaving admin, blog, cron, report, web, worker alone" in deploy(project, "-f", "restore.yaml")
    assert without(node.list_tasks("foreign"), "blog", "report", "restore") == tasks


def test_first_followed_commit_removes_only_the_service_that_it_deletes(node: Node) -> None:
    project = node.open_checkout(FOLLOWED_STACK)
    project.write({"compose.yaml": declare("admin")})
    assert "leaving web, worker alone" in deploy(project)
    tasks = node.list_tasks(FOLLOWED_STACK)

    node.repository.push({"compose.yaml": declare("web")})
    node.host.shoal("stack", "sync", FOLLOWED_STACK)
    assert node.list_tasks(FOLLOWED_STACK) == without(tasks, "worker")


def test_old_client_removes_a_deleted_service_but_none_of_an_unread_file(node: Node) -> None:
    tasks = node.list_tasks("legacy")
    project = with_old_client(node.open_checkout("legacy"))
    project.write({"compose.yaml": declare("web")})
    deploy(project, *BOTH_FILES)
    assert node.list_tasks("legacy") == without(tasks, "worker")

    assert "leaving admin, cron alone" in deploy(project, "-f", "compose.yaml")
    assert node.list_tasks("legacy") == without(tasks, "worker")

    project.shoal("stack", "strict", "on", "legacy")  # otherwise 0.8.0 asks for the removal of all services
    project.shoal("down", "--yes", "-f", "compose.yaml")
    assert node.list_tasks("legacy") == without(tasks, "worker", "web")


def test_service_that_the_old_client_spares_is_not_removed(node: Node) -> None:
    """In a strict stack, 0.8.0 spares what a commit that the checkout lacks may have added."""
    origin = GitRepository(node.home / "origin")
    behind, ahead = (with_old_client(node.open_checkout("shared", name)) for name in ("behind", "ahead"))
    for checkout, services in ((behind, ["web"]), (ahead, ["web", "worker"])):
        origin.commit({"compose.yaml": declare(*services)})
        origin.git("clone", "--quiet", ".", str(checkout.directory))
    deploy(ahead)
    tasks = node.list_tasks("shared")

    ahead.shoal("stack", "strict", "on", "shared")
    for _ in range(2):
        assert "Keeping worker" in deploy(behind, "--yes")
        assert node.list_tasks("shared") == tasks

    deploy(behind, "--yes", "--remove-orphans")
    assert node.list_tasks("shared") == without(tasks, "worker")
