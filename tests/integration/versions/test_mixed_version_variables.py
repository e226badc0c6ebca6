"""Imported env files stay separate when a client or a downgraded manager runs 0.3.0, which has one list of variables."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.harness.images import busybox_archive
from tests.harness.release import booted_lab, install_release
from tests.harness.wait import until
from tests.projects.project import Project, Target

pytestmark = pytest.mark.slow

RELEASE = "bd34eae9"
IDLE = "image: busybox, pull_policy: never, command: sleep 9999, stop_signal: SIGKILL"
COMPOSE = f"services: {{db: {{{IDLE}, environment: [KEY]}}, web: {{{IDLE}, env_file: web.env}}}}"


@pytest.fixture
def project() -> Iterator[Project]:
    """Provide a running stack whose stored KEY is `first`, both in the project and in web.env, which the checkout lacks."""
    with booted_lab(managers=1, workers=0) as lab, TemporaryDirectory(dir="/dev/shm") as home:
        lab.hosts[0].start()
        lab.load(busybox_archive())
        lab.cluster.form()
        project = Project(Target(lab.hosts, is_local=False), "shop", Path(home, "checkout"), Path(home))
        project.write({"compose.yaml": COMPOSE, "production.env": "KEY=first"})
        project.shoal("env", "set", "KEY=first")
        project.shoal("env", "import", "--as", "web.env", "production.env")
        project.shoal("up", "-d", "--wait")
        yield project


def with_old_client(project: Project) -> Project:
    return replace(project, client_source=install_release(RELEASE) / "source")


def test_old_client_is_refused_once_it_would_deploy_an_outdated_value(project: Project) -> None:
    old_client = with_old_client(project)
    old_client.shoal("up", "-d", "--wait")

    project.shoal("env", "set", "web.env:KEY=rotated")
    project.shoal("up", "-d", "--wait")
    assert "upgrade the client" in old_client.try_shoal("up", "-d", "--wait").stderr
    assert project.exec("web", "echo $KEY") == "rotated"


def test_downgraded_manager_neither_merges_nor_loses_values(project: Project) -> None:
    [host] = project.target.hosts
    old_client = with_old_client(project)
    project.shoal("env", "set", "web.env:KEY=rotated")
    project.shoal("up", "-d", "--wait")

    host.stop()
    host.install(RELEASE)
    host.start()
    until(lambda: old_client.try_shoal("env", "ls").returncode == 0, "the downgraded manager responds")
    assert "web.env:KEY" in old_client.try_shoal("env", "set", "LOG=debug", "--apply").stderr

    host.install_current()
    host.stop()
    host.start()
    until(lambda: project.try_shoal("env", "ls").returncode == 0, "the upgraded manager responds")
    project.shoal("up", "-d", "--wait")
    assert [project.exec(service, "echo $KEY") for service in ("db", "web")] == ["first", "rotated"]
