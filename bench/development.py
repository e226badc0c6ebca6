"""Measures two development loops on a development node, compared with Docker Compose on dockerd.

The first lasts from `up -d --build` after an edit until the new page is served. The second is `down` and `up -d` of five services until
all respond. The servers exit on SIGTERM, so neither tool waits for a grace period.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from bench.build_clients import build_clients, comparison_ms, has_plugin
from bench.daemons import IMAGE, BenchDaemon, run_dockerd, run_shoald
from bench.figure import BenchResult, interleaved_medians
from tests.harness.machine import run_in_netns
from tests.harness.services import fetch_index_page
from tests.harness.wait import until

ROUNDS = 5
POLL_INTERVAL = 0.02  # seconds
_PORTS = range(8000, 8005)
_SERVER = {"command": ["sh", "-c", "trap exit TERM; httpd -f -h /www & wait"]}
_edits = count()


class Tool(NamedTuple):
    daemon: BenchDaemon
    run: Callable[..., float]  # takes a Compose command

    def wait_for_page(self, port: int, page: str, command: Future[float]) -> None:
        def is_served() -> bool:
            if command.done():
                command.result()  # raises its error
            return fetch_index_page("127.0.0.1", port) == page

        netns = Path(f"/proc/{self.daemon.main_pid}/ns/net")
        run_in_netns(netns, lambda: until(is_served, f"port {port} serves {page}", every=POLL_INTERVAL))


def main() -> Iterator[BenchResult]:
    shoald = run_shoald("--dev", "--registry", "localhost:5000", new=True)
    with build_clients() as clients, shoald as (ours, _), run_dockerd() as theirs:
        tools = [Tool(ours, partial(clients.time_shoal, ours.url))]
        if theirs and has_plugin("compose") and has_plugin("buildx"):
            tools.append(Tool(theirs, partial(clients.time_docker, theirs.url, "compose")))
        directory = clients.project_dir

        (directory / "Dockerfile").write_text(f"FROM {IMAGE}\nCOPY index.html /www/\n")
        _write_project(directory, {"web": {"build": ".", "ports": [f"{_PORTS[0]}:80"], **_SERVER}})
        yield _compare("edit_to_page_ms", [partial(_time_edit, tool, directory) for tool in tools])
        for tool in tools:
            tool.run("down")

        (directory / "index.html").write_text("ready")
        server = {"image": IMAGE, "pull_policy": "never", "volumes": [".:/www"], **_SERVER}
        _write_project(directory, {f"s{port}": {**server, "ports": [f"{port}:80"]} for port in _PORTS})
        yield _compare("down_and_up_ms", [partial(_time_down_and_up, tool) for tool in tools])
        for tool in tools:
            tool.run("down")


def _write_project(directory: Path, services: dict[str, Any]) -> None:
    (directory / "compose.yaml").write_text(json.dumps({"services": services}))


def _compare(name: str, measurements: list[Callable[[], float]]) -> BenchResult:
    interleaved_medians(1, *measurements)  # deploys the project
    own, *others = interleaved_medians(ROUNDS, *measurements)
    return comparison_ms(name, own, "docker compose", others)


def _time_edit(tool: Tool, directory: Path) -> float:
    page = f"edit {next(_edits)}"
    (directory / "index.html").write_text(page)
    return _time_up(tool, dict.fromkeys(_PORTS[:1], page), "--build")


def _time_down_and_up(tool: Tool) -> float:
    return tool.run("down") + _time_up(tool, dict.fromkeys(_PORTS, "ready"))


def _time_up(tool: Tool, pages: dict[int, str], *flags: str) -> float:
    """Return the milliseconds until the ports serve the pages. The command may return earlier or later."""
    with ThreadPoolExecutor(max_workers=1) as pool:
        started_at = time.perf_counter()
        command = pool.submit(tool.run, "up", "-d", *flags)
        for port, page in pages.items():
            tool.wait_for_page(port, page, command)
        elapsed = time.perf_counter() - started_at
        command.result()
    return elapsed * 1000
