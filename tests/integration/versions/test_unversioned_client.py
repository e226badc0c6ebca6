"""A client of 0.3.0 sends no version, and has one list of variables. It must not deploy the value of another file."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.harness.images import busybox_archive
from tests.harness.release import booted_lab, install_release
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


def test_old_client_is_refused_once_it_would_deploy_an_outdated_value(project: Project) -> None:
    old_client = replace(project, client_source=install_release(RELEASE) / "source")
    project.shoal("env", "set", "web.env:KEY=rotated")
    project.shoal("up", "-d", "--wait")
    assert "upgrade the client" in old_client.try_shoal("up", "-d", "--wait").stderr
    assert project.exec("web", "echo $KEY") == "rotated"
