"""Counts the 5-second POSTs that fail while PHP-FPM is released with `start-first`, behind nginx on one node.

The pool and the stop signal are those of the official image, with which PHP-FPM aborts its requests when it stops.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.backend_release import OVERLAP, have_old_tasks_stopped
from bench.figure import BenchResult
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.lab import ClusterLab, lab
from tests.harness.load import load

RELEASES = 3
PORT = 8081
REQUEST = "POST / HTTP/1.0\r\nContent-Length: 0"
FPM_CONFIG = """
[global]
error_log = /proc/self/fd/2
[www]
listen = 9000
pm = dynamic
pm.max_children = 5
pm.start_servers = 2
pm.min_spare_servers = 1
pm.max_spare_servers = 3
"""
NGINX_CONFIG = """
daemon off;
user root;
pid /nginx.pid;
events {}
http {
    access_log off;
    fastcgi_param REQUEST_METHOD $request_method;
    fastcgi_param SCRIPT_FILENAME /site/index.php;
    server { listen 80; location / { fastcgi_pass app:9000; } }
}
"""
# A signal would end a single sleep early, and the request would then succeed.
SCRIPT = "<?php for ($step = 0; $step < 50; $step++) usleep(100000); echo 'paid';"


def main() -> Iterator[BenchResult]:
    with lab(1, 0) as testbed, TemporaryDirectory() as home:
        directory = Path(home)
        _write_site(directory / "site")
        _deploy(testbed, directory, 0)
        url = f"http://{testbed.managers[0].ip}:{PORT}/"
        testbed.cluster.until(partial(testbed.outside, "curl", "-sSf", "--noproxy", "*", url), "the page loads")

        with load(testbed, PORT, concurrency=4, timeout=60, request=REQUEST) as sent:
            for release in range(1, RELEASES + 1):
                _deploy(testbed, directory, release)
                testbed.cluster.until(partial(have_old_tasks_stopped, testbed), "the old task has stopped")
        yield BenchResult(
            name="php_posts_failed", value=len(sent.failed_at), unit="req", peer="sent", peer_value=sent.count
        )


def _write_site(directory: Path) -> None:
    directory.mkdir()
    (directory / "fpm.conf").write_text(FPM_CONFIG)
    (directory / "nginx.conf").write_text(NGINX_CONFIG)
    (directory / "index.php").write_text(SCRIPT)
    for program in ("nginx", "php-fpm"):
        shutil.copy(shutil.which(program) or program, directory)


def _deploy(testbed: ClusterLab, directory: Path, release: int) -> None:
    mounts = [*(f"{path}:{path}:ro" for path in HOST_MOUNTS), "./site:/site:ro"]
    shared = {"image": "busybox", "pull_policy": "never", "stop_signal": "SIGQUIT", "volumes": mounts}
    app = {
        "command": "/site/php-fpm -n --nodaemonize --allow-to-run-as-root --fpm-config /site/fpm.conf",
        "environment": {"RELEASE": str(release)},
        "deploy": OVERLAP,
    }
    nginx = {
        "command": ["sh", "-c", "mkdir -p /var/lib/nginx; exec /site/nginx -e stderr -c /site/nginx.conf"],
        "ports": [f"{PORT}:80"],
        "depends_on": ["app"],
    }

    file = directory / "compose.yaml"
    file.write_text(json.dumps({"name": "shop", "services": {"app": {**shared, **app}, "nginx": {**shared, **nginx}}}))
    testbed.managers[0].shoal("up", "--wait", "-f", str(file))
