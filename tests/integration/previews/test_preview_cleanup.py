"""Tests what `preview rm` deletes on a real node, and what it keeps for production."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from common.previews import PREVIEWS_PATH
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until

COMPOSE_FILE = """
services:
  web:
    build: .
    command: [sh, -c, "echo started; exec sleep 100000"]
    stop_signal: SIGKILL
    volumes: [data:/data, /scratch]
    deploy: {update_config: {monitor: 100ms}}
volumes:
  data:
"""


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon("--registry", "localhost:5000") as running:
        running.docker("load", "-i", str(busybox_archive()))
        run_shoal(running, "preview", "create", "shop-pr", "--domain", "preview.internal")
        yield running


def run_shoal(shoald: Daemon, *arguments: str) -> str:
    result = shoald.shoal(*arguments)
    assert result.returncode == 0, result.stderr
    return result.stdout


def write_project(directory: Path, steps: str) -> tuple[str, ...]:
    """Return the command that deploys it, without the stack's name."""
    (directory / "compose.yaml").write_text(COMPOSE_FILE)
    (directory / "Dockerfile").write_text(f"FROM busybox\n{steps}\n")
    return "up", "--wait", "-f", str(directory / "compose.yaml"), "-p"


def list_data(shoald: Daemon) -> list[object]:
    return [
        sorted(
            shoald.docker("images", "-a", "--digests", "--format", "{{.Repository}} {{.Tag}} {{.Digest}}").splitlines()
        ),
        shoald.docker("volume", "ls", "-q"),
        shoald.call_api("/shoal/v1/registry/usage"),
        sorted(record["ID"] for record in shoald.call_api("/system/df")["BuildCache"] or ()),
        [path for path in shoald.root.glob("task-logs/*/task.json") if "shop-pr" in path.read_text()],
    ]


def test_removal_after_stack_rm_spares_productions_identical_image(shoald: Daemon, tmp_path: Path) -> None:
    up = write_project(tmp_path, "")
    run_shoal(shoald, *up, "shop")
    before = list_data(shoald)
    run_shoal(shoald, *up, "shop-pr-1")
    shoald.docker("stack", "rm", "shop-pr-1")
    run_shoal(shoald, "preview", "rm", "shop-pr-1")
    assert list_data(shoald) == before


def test_removal_after_a_failed_first_build_leaves_nothing(shoald: Daemon, tmp_path: Path) -> None:
    before = list_data(shoald)
    run_shoal(shoald, "preview", "create", "wiki-pr", "--domain", "wiki.internal")
    assert shoald.shoal(*write_project(tmp_path, "COPY Dockerfile /\nRUN false"), "wiki-pr-2").returncode
    run_shoal(shoald, "preview", "rm", "wiki-pr-2", "wiki-pr")
    until(lambda: list_data(shoald) == before, "the group's build cache is deleted too")


def test_production_keeps_a_previews_image(shoald: Daemon, tmp_path: Path) -> None:
    run_shoal(shoald, *write_project(tmp_path, "RUN touch /promoted"), "shop-pr-3")
    image = shoald.call_api("/services/shop-pr-3_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
    options = ("-d", "--name", "promoted", "--replicas", "0", "--stop-signal", "KILL")
    shoald.docker("service", "create", *options, image, "sleep", "100000")

    assert "image shop-pr-3-web is needed by service promoted" in shoald.shoal("preview", "rm", "shop-pr-3").stderr
    until(lambda: "shop-pr-3" not in shoald.docker("volume", "ls"), "the volumes are deleted")
    shoald.docker("service", "scale", "-d", "promoted=1")
    until(lambda: shoald.docker("ps", "-q", "-f", "name=promoted"), "production starts")

    shoald.docker("service", "rm", "promoted")
    until(lambda: not shoald.call_api(PREVIEWS_PATH), "the removal finishes")


def test_removal_does_not_wait_for_a_long_grace_period(shoald: Daemon, tmp_path: Path) -> None:
    up = write_project(tmp_path, "")
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE.replace("stop_signal: SIGKILL", "stop_grace_period: 1h"))
    run_shoal(shoald, *up, "shop-pr-4")
    run_shoal(shoald, "preview", "rm", "shop-pr-4")
    assert "shop-pr-4" not in shoald.docker("ps", "-a")
    assert "shop-pr-4" not in shoald.docker("volume", "ls")


def test_removal_keeps_a_local_tag_that_predates_the_group(shoald: Daemon, tmp_path: Path) -> None:
    shoald.docker("tag", "busybox", "blog-pr-4-backup:v1")
    run_shoal(shoald, "preview", "create", "blog-pr", "--domain", "blog.internal")
    run_shoal(shoald, *write_project(tmp_path, ""), "blog-pr-4")
    run_shoal(shoald, "preview", "rm", "blog-pr-4")
    assert "blog-pr-4-backup" in shoald.docker("images")
