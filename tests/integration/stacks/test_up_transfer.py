"""Tests what `shoal up` uploads and builds, through either of two managers."""

import json
import os
import pwd
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.harness.lab import lab
from tests.harness.link import Link, link_to
from tests.harness.wait import until
from tests.projects.project import Project, Target

pytestmark = pytest.mark.long

IDLE = "command: sleep 9999, stop_signal: SIGKILL, deploy: {update_config: {monitor: 1ms, order: stop-first}}"
LARGE = 500_000  # bytes
MEMBER_UID = pwd.getpwnam("daemon").pw_uid  # in the group of the API's socket
DOCKERFILE = """
FROM busybox AS base
RUN cat /proc/sys/kernel/random/uuid >/first
FROM base
RUN cat /proc/sys/kernel/random/uuid >/second
RUN --mount=source=version,target=/mounted cp /mounted /version
"""


@pytest.fixture(scope="module")
def target() -> Iterator[Target]:
    with lab(2, 0, "--group", "daemon") as cluster_lab:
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

    # The first seven requests overlap, as do two of the summary. That leaves eight in sequence; a context adds one.
    requests = up(clone).requests
    assert len(requests) <= 15, "\n".join(requests)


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


def test_another_manager_takes_content_and_stages_from_the_registry(project: Project) -> None:
    project.write(
        {
            "compose.yaml": f"services: {{web: {{{IDLE}, build: ., volumes: ['./site:/site:ro']}}}}",
            "Dockerfile": """
                FROM busybox
                RUN cat /proc/sys/kernel/random/uuid >/installed
                COPY src /src
                FROM busybox
                COPY --from=0 /installed /src/version /
                COPY asset /
            """,
            "src/version": "1",
            "site/page": "1",
        }
    )
    for name in ("site/video", "src/library", "asset"):
        (project.directory / name).write_bytes(os.urandom(LARGE))
    up(project)
    installed = project.exec("web", "cat /installed")
    repository = f"{project.name}/project-files"
    until(lambda: ".stage" in project.shoal("registry", "tags", repository), "the first stage is shared", every=0.2)

    project.write({"src/version": "2", "site/page": "2"})
    assert up(project, manager=1).sent_bytes < LARGE / 10
    assert project.exec("web", "cat /installed /version /site/page").split() == [installed, "22"]


def test_only_root_reads_built_images_on_loopback(project: Project) -> None:
    project.write({"compose.yaml": f"services: {{web: {{{IDLE}, build: .}}}}", "Dockerfile": "FROM busybox\nCOPY . /"})
    up(project)
    project.shoal("tag", "busybox", "localhost:5000/public")
    project.shoal("push", "localhost:5000/public")

    def curl(uid: int, path: str, *options: str) -> str:
        command = ("curl", "-s", "--noproxy", "*", *options, f"http://localhost:5000/v2/{path}")
        return project.target.hosts[1].run("setpriv", f"--reuid={uid}", *command)

    built = f"{project.name}-web"
    layer = json.loads(curl(0, f"{built}/manifests/latest"))["layers"][-1]["digest"]
    for path in ("manifests/latest", f"blobs/{layer}"):
        assert "connect as root" in curl(MEMBER_UID, f"{built}/{path}")
    for source in ("", built):
        assert "202 Accepted" in curl(MEMBER_UID, f"public/blobs/uploads/?mount={layer}&from={source}", "-iXPOST")
    assert "layers" in json.loads(curl(MEMBER_UID, "public/manifests/latest"))
