"""Measures releases of PHP-FPM behind nginx on one node, with default settings and five POST requests per second.

nginx keeps its FastCGI connections open. The application with uploads has a volume, so it stops first; it is visited through both its
route and its published port.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.figure import BenchResult
from tests.apps.application import UPLOADS_PORT, Application
from tests.apps.base_image import BASE_IMAGE, base_image
from tests.harness.lab import lab
from tests.projects.mirror import MIRROR_URL, start_mirror


def main() -> Iterator[BenchResult]:
    with (
        lab(1, 0, "--registry-mirrors", MIRROR_URL, disk=6 << 30, new=True) as testbed,
        TemporaryDirectory(dir="/dev/shm") as home,
    ):
        start_mirror(testbed, {BASE_IMAGE: base_image()})
        stateless = Application(testbed, "php", Path(home))
        uploads = Application(testbed, "php-uploads", Path(home))
        for app in (stateless, uploads):
            app.set_variable("COPIES", "0")
            app.set_up()

        yield from _measure_good_releases(stateless, {"stateless": stateless.definition.port})
        yield from _measure_good_releases(uploads, {"uploads_route": 80, "uploads_port": UPLOADS_PORT})
        yield _measure_bad_release(uploads)


def _measure_good_releases(app: Application, ports: dict[str, int]) -> Iterator[BenchResult]:
    """Deploy the backend alone, then together with nginx, and roll both back."""
    with ExitStack() as stack:
        results = {name: stack.enter_context(app.send_traffic(port)) for name, port in ports.items()}
        app.deploy_next_release()
        app.wait_for_old_tasks()
        app.set_variable("NGINX_SETTING", "changed")
        app.update_and_roll_back()

    for name, traffic in results.items():
        failed = len(traffic.failures)
        sent = failed + len(traffic.success_times)
        yield BenchResult(name=f"{name}_failed", value=failed, unit="req", peer="sent", peer_value=sent)
        yield BenchResult(name=f"{name}_longest_pause", value=traffic.longest_pause, unit="s")


def _measure_bad_release(app: Application) -> BenchResult:
    app.set_variable("DB_SETTING", "changed")
    with app.send_traffic() as traffic:
        app.deploy_defect("this is a syntax error")
    return BenchResult(name="bad_release_outage", value=traffic.longest_pause, unit="s")
