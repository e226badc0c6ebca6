"""Tests what a preview's running tasks can reach, and how the kernel ranks them, next to production on one network."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive

PREVIEW = "shop-pr-1"
COMPOSE_FILE = """
services:
  web: {image: busybox, command: sleep 100000, stop_signal: SIGKILL}
  db:
    image: busybox
    command: [sh, -c, "mkdir /www; echo -n ${COMPOSE_PROJECT_NAME} >/www/index.html; exec httpd -f -h /www"]
    stop_signal: SIGKILL
    healthcheck: {test: [CMD, wget, -qO-, 127.0.0.1], interval: 1s}
    networks: {default: {aliases: [postgres]}}
networks:
  default: {name: infra, external: true}
"""


def run_shoal(shoald: Daemon, *arguments: str) -> str:
    result = shoald.shoal(*arguments)
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.fixture(scope="module")
def shoald(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    compose_file = tmp_path_factory.mktemp("shop") / "compose.yaml"
    compose_file.write_text(COMPOSE_FILE)
    with daemon() as running:
        running.docker("load", "-i", str(busybox_archive()))
        run_shoal(running, "network", "create", "-d", "overlay", "infra")
        run_shoal(running, "preview", "create", "shop-pr", "--domain", "preview.internal", "--network", "infra")
        for stack in ("shop", PREVIEW):
            run_shoal(running, "up", "-f", str(compose_file), "-p", stack, "--wait")
        yield running


@pytest.mark.parametrize("stack", ["shop", PREVIEW])
@pytest.mark.parametrize("name", ["db", "postgres", "tasks.db"])
def test_names_resolve_only_to_the_own_service(shoald: Daemon, stack: str, name: str) -> None:
    assert run_shoal(shoald, "exec", f"{stack}_web", "wget", "-qO-", name) == stack


def test_full_name_resolves_in_other_stacks(shoald: Daemon) -> None:
    assert run_shoal(shoald, "exec", "shop_web", "wget", "-qO-", f"{PREVIEW}_db") == PREVIEW


def test_kernel_kills_previews_first(shoald: Daemon) -> None:
    def read_score(stack: str) -> int:
        return int(run_shoal(shoald, "exec", f"{stack}_web", "cat", "/proc/1/oom_score_adj"))

    assert read_score("shop") < read_score(PREVIEW) == 1000


def test_tasks_and_builds_of_previews_have_a_lower_cpu_weight(shoald: Daemon, tmp_path: Path) -> None:
    script = "cat /sys/fs/cgroup/cpu.weight 2>/dev/null || cat /sys/fs/cgroup/cpu/cpu.shares"
    production = int(run_shoal(shoald, "exec", "shop_web", "sh", "-c", script))
    preview = int(run_shoal(shoald, "exec", f"{PREVIEW}_web", "sh", "-c", script))
    assert preview * 5 < production

    (tmp_path / "Dockerfile").write_text(f"FROM busybox\nRUN test $({script}) = {preview}\n")
    run_shoal(shoald, "build", "-t", f"{PREVIEW}-weight", str(tmp_path))
