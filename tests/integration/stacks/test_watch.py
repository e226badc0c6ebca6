"""Tests the actions that `shoal up --watch` and `shoal watch` take on one daemon when files change."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.file_watch import running_watch, write_project_file
from tests.harness.images import busybox_archive
from tests.harness.services import Services, Task
from tests.harness.wait import until

COMPOSE_FILE = """
services:
  web:
    build: .
    stop_signal: SIGKILL
    deploy: {replicas: 2, update_config: {parallelism: 0, monitor: 100ms}}
    develop:
      watch:
        - {action: sync, path: ./site, target: /site, ignore: [left]}
        - {action: sync+restart, path: ./conf, target: /etc/web.conf}
        - {action: sync+exec, path: ./rules, target: /rules, exec: {command: "sh -c 'echo told >>/told'"}}
        - {action: rebuild, path: ./needs}
        - {action: restart, path: ./again}
  db: {image: "busybox:latest", command: sleep 100000, stop_signal: SIGKILL}
"""
DOCKERFILE = """
FROM busybox
LABEL of=shop
COPY . /src
RUN cp -r /src/site /site && mkdir /data && ln -s /data /site/storage && cp /src/conf /etc/web.conf && cp -r /src/rules /rules
CMD cat /etc/web.conf >>/runs; exec sleep 100000
"""


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon("--registry", "localhost:5000") as node:
        node.docker("load", "-i", str(busybox_archive()))
        yield node


class Project:
    """Manages a compose project directory named shop whose files are watched."""

    def __init__(self, services: Services, path: Path) -> None:
        self.services, self.path = services, path / "shop"
        for name, text in {
            "compose.yaml": COMPOSE_FILE,
            "Dockerfile": DOCKERFILE,
            "site/index": "one",
            "conf": "one\n",
        }.items():
            self.write(name, text)
        for name in ("needs", "again", "rules/a", ".dockerignore"):
            self.write(name, "")

    def write(self, name: str, text: str) -> None:
        write_project_file(self.path, name, text)

    def run_watch(self, *args: str) -> AbstractContextManager[Callable[[], str]]:
        return running_watch(self.services.daemon.url, self.path, *args)

    def tasks(self) -> list[Task]:
        return self.services.running("shop_web")

    def tasks_have_file(self, path: str, text: str) -> bool:
        """Return whether the file contains `text` in every task. Pass "" to check that the file is absent."""
        ids = [task["Status"]["ContainerStatus"]["ContainerID"] for task in self.tasks()]
        results = [self.services.daemon.docker_result("exec", id, "cat", path) for id in ids]
        return {(result.returncode != 0, result.stdout) for result in results} == {(not text, text)}


@pytest.fixture
def project(services: Services, tmp_path: Path) -> Iterator[Project]:
    yield Project(services, tmp_path)
    services.remove_all()
    services.daemon.docker("image", "prune", "-f", "-a", "--filter", "label=of=shop")
    services.daemon.docker("builder", "prune", "-f", "-a")


def test_watch_actions_apply_changes_to_every_container(project: Project) -> None:
    with project.run_watch("up", "--watch") as read_output:
        project.services.until_running("shop_web", 2)
        project.write("site/index", "two")
        project.write("site/left", "no")
        project.write("site/new/folder/page", "new")
        until(
            lambda: (
                project.tasks_have_file("/site/index", "two")
                and project.tasks_have_file("/site/new/folder/page", "new")
            ),
            "the changed and new files are synced",
        )
        assert project.tasks_have_file("/site/left", "")
        project.write("site/storage/new", "new")
        until(lambda: project.tasks_have_file("/data/new", "new"), "the sync follows the image's symlink")
        shutil.rmtree(project.path / "site/new")
        (project.path / "site/saved").write_text("three")
        (project.path / "site/saved").rename(project.path / "site/index")
        until(
            lambda: (
                project.tasks_have_file("/site/index", "three") and project.tasks_have_file("/site/new/folder/page", "")
            ),
            "the rename and the removal are synced",
        )
        before = {task["ID"] for task in project.tasks()}
        project.write("conf", "two\n")
        until(lambda: project.tasks_have_file("/runs", "one\ntwo\n"), "the container has restarted with the new file")
        project.write("rules/a", "x")
        until(lambda: project.tasks_have_file("/told", "told\n"), "the command ran")
        project.write("again", "x")
        until(lambda: project.tasks_have_file("/runs", "one\ntwo\ntwo\n"), "the container has restarted")
        assert {task["ID"] for task in project.tasks()} == before, "these are still the same tasks"
        project.services.daemon.docker("service", "scale", "--detach", "shop_web=3")
        project.services.until_running("shop_web", 3)
        until(lambda: project.tasks_have_file("/site/index", "three"), "a new replica receives earlier changes")
        project.write("needs", "y")
        until(lambda: not before & {task["ID"] for task in project.tasks()}, "new tasks")
        project.services.until_running("shop_web", 2)
        until(
            lambda: project.tasks_have_file("/src/needs", "y") and project.tasks_have_file("/runs", "two\n"),
            "the tasks run the rebuilt image",
        )
        assert "shop_web" not in read_output(), "the output uses the compose file's service names"


def test_watch_of_running_stack_reports_read_only_container(project: Project) -> None:
    project.write(
        "compose.yaml",
        """
services:
  web:
    image: busybox:latest
    command: sleep 100000
    stop_signal: SIGKILL
    read_only: true
    develop:
      watch: [{action: sync, path: ./site, target: /work, initial_sync: true}]
""",
    )
    services = project.services
    services.daemon.shoal("up", "-d", "-f", str(project.path / "compose.yaml"))
    services.until_running("shop_web", 1)
    with project.run_watch("watch", "--no-up") as read_output:
        until(lambda: "web.1: " in read_output(), "the error is reported")
        assert "read-only" in read_output()
        until(lambda: services.containers("shop_web"), "the container keeps running")


def test_exited_tasks_rerun_with_synced_files(project: Project) -> None:
    """The `web` service can start only if its files are synced and their directories belong to its user."""
    project.write(
        "compose.yaml",
        """
services:
  web:
    image: busybox:latest
    user: "1234"
    command: sh -c '. /src/program'
    stop_signal: SIGKILL
    develop: {watch: [{action: sync, path: ./src, target: /src, initial_sync: true}]}
  test:
    image: busybox:latest
    command: sh -c 'cat /src/said || echo silence'
    develop: {watch: [{action: sync+restart, path: ./src, target: /src}]}
""",
    )
    project.write("src/program", "touch /src/cache/mine && exec sleep 100000")
    project.write("src/cache/file", "")
    with project.run_watch("up", "--watch") as read_output:
        project.services.until_running("shop_web", 1)
        until(lambda: "| silence" in read_output(), "the test ran")
        project.write("src/said", "hello\n")
        until(lambda: "| hello" in read_output(), "the test ran again")
        (project.path / "src/said").unlink()
        until(lambda: read_output().count("| silence") == 2, "the test ran again without the file")


def test_failed_rebuild_is_reported_and_sync_continues(project: Project) -> None:
    project.write("site/old", "old")
    with project.run_watch("watch", "--quiet") as read_output:
        project.services.until_running("shop_web", 2)
        project.write("Dockerfile", "FROM busybox\nRUN echo sorry; exit 3\n")
        project.write("needs", "1")
        until(lambda: "sorry" in read_output(), "the build error is reported")
        for task in project.tasks():
            project.services.exec(task, "rm", "/bin/rm")
        project.write("site/index", "after")
        (project.path / "site/old").unlink()
        until(lambda: project.tasks_have_file("/site/index", "after"), "syncing continues")
        assert project.tasks_have_file("/site/old", ""), "removal needs no executable in the image"
