"""Measures `shoal compose run` of a command that exits immediately, compared with `docker compose run` on dockerd."""

from __future__ import annotations

import json
from functools import partial

from bench.build_clients import build_clients, comparison_ms, has_plugin
from bench.daemons import IMAGE, run_dockerd, run_shoald
from bench.figure import BenchResult, interleaved_medians

ROUNDS = 10
_SERVICE = {"image": IMAGE, "command": ["sleep", "3600"], "stop_signal": "SIGKILL"}
_PROJECT = {
    "services": {"web": {**_SERVICE, "depends_on": ["db"], "volumes": ["data:/data"]}, "db": _SERVICE},
    "volumes": {"data": {}},
}
_COMMAND = ("compose", "run", "--rm", "-T", "--interactive=false", "web", "true")


def main() -> list[BenchResult]:
    with build_clients() as run, run_shoald() as (ours, _), run_dockerd() as theirs:
        (run.project_dir / "compose.yaml").write_text(json.dumps(_PROJECT))
        clients = [partial(run.time_shoal, ours.url)]
        if theirs and has_plugin("compose"):
            clients.append(partial(run.time_docker, theirs.url))
        for client in clients:
            client("compose", "up", "--wait")
        commands = [partial(client, *_COMMAND) for client in clients]
        interleaved_medians(1, *commands)
        own, *others = interleaved_medians(ROUNDS, *commands)
        return [comparison_ms("compose_run_ms", own, "docker compose", others)]
