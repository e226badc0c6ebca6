"""Measures how long `shoal status` takes to report a site that fails each of 5 requests per second, and then its recovery.

It also measures the outage from a release in which a site and its worker, which share a volume, both crash on startup.
"""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from bench.build_clients import BuildClients, build_clients
from bench.client import poll_until
from bench.daemons import IMAGE, run_shoald
from bench.figure import BenchResult
from cli.stack.watch.status import STATUS_PATH
from tests.harness.daemon import Daemon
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

        yield _measure_double_crash(run, ours.url, daemon)


def _measure_double_crash(run: BuildClients, url: str, daemon: Daemon) -> BenchResult:
    def deploy(site: str, worker: str) -> None:
        shared = {"build": ".", "init": True, "restart": "always", "volumes": ["data:/data"]}
        web = {**shared, "command": site, "x-shoal": {"web": "pair.internal:80"}}
        services = {"web": web, "worker": {**shared, "command": worker}}
        project = {"name": "pair", "services": services, "volumes": {"data": {}}}
        (run.project_dir / "compose.yaml").write_text(json.dumps(project))
        run.time_shoal(url, "up", "--wait")

    def is_serving() -> bool:
        curl = ("curl", "-skf", "--max-time", "1", "--connect-to", "::127.0.0.1:", "https://pair.internal/hosts")
        return subprocess.run(daemon.inside(*curl), stdout=subprocess.DEVNULL, check=False).returncode == 0

    run.time_shoal(url, "down")
    (run.project_dir / "Dockerfile").write_text(f"FROM {IMAGE}\n")
    deploy("httpd -f -p 80 -h /etc", "sleep 9999")
    served_at = poll_until(is_serving)
    with ThreadPoolExecutor(1) as pool:
        release = pool.submit(deploy, "false", "false")
        outage = 0.0
        while not release.done():
            previous = served_at
            time.sleep(0.2)
            served_at = poll_until(is_serving)
            outage = max(outage, served_at - previous)
    if "rolled back" not in str(release.exception()):
        raise RuntimeError(f"the release was not rolled back: {release.exception()}")
    return BenchResult(name="double_crash_outage_s", value=outage, unit="s")
