"""Measures how long `shoal status` takes to report a site that fails each of 5 requests per second, and then its recovery."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator

from bench.build_clients import build_clients
from bench.client import poll_until
from bench.daemons import IMAGE, run_shoald
from bench.figure import BenchResult
from cli.stack.status import STATUS_PATH
from tests.harness.failing_site import BREAK_FILE, failing_site_project, visit_front_page


def main() -> Iterator[BenchResult]:
    with build_clients() as run, run_shoald() as (ours, daemon):
        (run.project_dir / "compose.yaml").write_text(json.dumps(failing_site_project(IMAGE)))
        run.time_shoal(ours.url, "up", "--wait")

        def is_reported() -> bool:
            return any(problem["Check"] == "requests" for problem in daemon.call_api(STATUS_PATH)["Problems"])

        with visit_front_page(daemon):
            broken_at = time.monotonic()
            run.time_shoal(ours.url, "compose", "exec", "-T", "web", "touch", BREAK_FILE)
            yield BenchResult(name="failing_site_reported_s", value=poll_until(is_reported) - broken_at, unit="s")

            fixed_at = time.monotonic()
            run.time_shoal(ours.url, "compose", "exec", "-T", "web", "rm", BREAK_FILE)
            cleared_at = poll_until(lambda: not is_reported())
            yield BenchResult(name="failing_site_cleared_s", value=cleared_at - fixed_at, unit="s")
