"""Tests what `shoal up` uploads and builds, through either of two managers."""

import os
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.harness.lab import lab
from tests.harness.link import Link, link_to
from tests.projects.project import Project, Target

IDLE = "command: sleep 9999, stop_signal: SIGKILL, deploy: {update_config: {monitor: 1ms, order: stop-first}}"
LARGE = 500_000  # bytes
DOCKERFILE = """
FROM busybox AS base
RUN cat /proc/sys/kernel/random/uuid >/first
FROM base
RUN cat /proc/sys/kernel/random/uuid >/second
RUN --mount=source=version,target=/mounted cp /mounted /version
"""


@pytest.fixture(scope="module")
def target() -> Iterator[Target]:
    with lab(2, 0) as cluster_lab:
        yield Target(cluster_lab.hosts, is_local=False)


@pytest.fixture
def project(target: Target) -> Iterator[Project]:
    with TemporaryDirectory(prefix="shoal-project-", dir="/dev/shm") as home:  # lab hosts have their own /dev/shm
        created = Project(target, f"shop{os.urandom(2).hex()}", Path(home, "checkout"), Path(home))
        yield created
        created.shoal("down", "--volumes", "-p", created.name)


def up(project: Project, manager: int = 0) -> Link:
    with link_to(project.target.hosts[manager].url, project.directory.with_name("link.sock")) as link:
        project.shoal("-H", link.url, "up", "--wait", "--yes")
    return link


def has_built(link: Link) -> bool:
    return any(request.endswith("/build") for request in link.requests)


def test_only_new_content_of_used_files_is_sent(project: Project) -> None:
    build = "{context: ., additional_contexts: {extra: ./extra}}"
    project.write(
        {
            "compose.yaml": f"services: {{web: {{{IDLE}, build: {build}, ports: ['8080:80'], volumes: ['./site:/site:ro']}}}}",
            "Dockerfile": "FROM busybox\nCOPY site /built\nCOPY --from=extra note /",
            "site/page": "1",
            "site/text": "compressible" * LARGE,
            "extra/note": "note",
        }
    )
    for name in ("site/video", "unused"):
        (project.directory / name).write_bytes(os.urandom(LARGE))
    assert LARGE < up(project).sent_bytes < 1.5 * LARGE

    directory = shutil.copytree(project.directory, project.directory.with_name("clone"), copy_function=shutil.copy)
    clone = replace(project, directory=directory)
    clone.write({"site/page": "2"})
    assert up(clone).sent_bytes < LARGE / 10
    assert project.exec("web", "cmp /site/video /built/video && cat /site/page /built/page /note") == "22note"

    # The first six requests overlap, as do two of the summary. That leaves seven in sequence; a context adds one.
    requests = up(clone).requests
    assert len(requests) <= 13, "\n".join(requests)


def test_another_manager_keeps_the_image_and_reuses_its_valid_steps(project: Project) -> None:
    project.write(
        {"compose.yaml": f"services: {{web: {{{IDLE}, build: .}}}}", "Dockerfile": DOCKERFILE, "version": "1"}
    )
    up(project)
    task = project.running_task("web")["ID"]
    installed = project.exec("web", "cat /first /second")
    assert not has_built(up(project, manager=1))
    assert project.running_task("web")["ID"] == task

    project.write({"version": "2"})
    up(project, manager=1)
    assert project.exec("web", "cat /first /second /version").split() == [*installed.split(), "2"]


def test_files_that_only_an_onbuild_trigger_reads_are_inputs(project: Project) -> None:
    dockerfile = "FROM triggers"
    project.write({"compose.yaml": f"services: {{web: {{{IDLE}, build: .}}}}", "Dockerfile": dockerfile})
    project.write({"base/Dockerfile": "FROM busybox\nONBUILD COPY page /", "page": "1"})
    project.shoal("build", "-t", "triggers", "base")
    up(project)
    assert project.exec("web", "cat /page") == "1"
    assert not has_built(up(project))

    project.write({"page": "2"})
    assert project.try_shoal("plan").returncode == 2
