"""Tests bad releases of a project with default update settings, on two nodes and under a request loop."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from examples.lab.layout import LabError
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.load import LoadResults, load
from tests.harness.wait import until

pytestmark = [pytest.mark.long, pytest.mark.slow]

REQUEST = "GET / HTTP/1.0\r\nHost: shop.internal"
PORTS = {"route": 80, "port": 8081, "volume": 8082}
SHAPES: dict[str, dict[str, Any]] = {
    "route": {"x-shoal": {"web": "http://shop.internal:80"}},
    "port": {"ports": ["8081:80"]},
    "volume": {"ports": ["8082:80"], "volumes": ["data:/data", "/www"]},
}


def serve(version: str, delay: float = 0) -> list[str]:
    """Return the command of a server that responds with the versions that have written to /www, and finishes requests on SIGTERM."""
    start = f"mkdir -p /www; grep -qs {version} /www/index.html || printf {version} >>/www/index.html; sleep {delay}"
    return ["sh", "-c", f"trap 'sleep .2; exit' TERM; {start}; httpd -f -p 80 -h /www & wait"]


class Shop:
    """A project with one service of each shape, which all get the same release."""

    def __init__(self, cluster_lab: ClusterLab, directory: Path) -> None:
        self._lab = cluster_lab
        self._file = directory / "compose.yaml"

    def up(self, **release: Any) -> None:
        services = {
            name: {"image": "busybox", "pull_policy": "never", **shape, **release} for name, shape in SHAPES.items()
        }
        self._deploy(services)

    def up_one(self, name: str, command: list[str]) -> None:
        """Deploy only a service with a published port and a named volume."""
        shape = {**SHAPES["port"], "volumes": ["data:/data"]}
        self._deploy({name: {"image": "busybox", "pull_policy": "never", "command": command, **shape}})

    def up_route(self, command: list[str]) -> None:
        self._deploy({"route": {"image": "busybox", "pull_policy": "never", "command": command, **SHAPES["route"]}})

    def _deploy(self, services: dict[str, Any]) -> None:
        self._file.write_text(json.dumps({"name": "shop", "services": services, "volumes": {"data": {}}}))
        self._lab.managers[0].shoal("up", "--wait", "-f", str(self._file))

    def fail_up(self, error: str, **release: Any) -> None:
        with pytest.raises(LabError, match=error):
            self.up(**release)
        until(lambda: self._update_states() == {"rollback_completed"}, "all services are rolled back")

    def _update_states(self) -> set[str]:
        return {service["UpdateStatus"]["State"] for service in call_host_api(self._lab.managers[0], "/services")}

    def fetch(self, name: str) -> str:
        url = f"http://{self._lab.managers[0].ip}:{PORTS[name]}/"
        return self._lab.outside("curl", "-sf", "--noproxy", "*", "-H", "Host: shop.internal", url)

    def wait_for_versions(self, **expected: str) -> None:
        self._lab.cluster.until(lambda: {name: self.fetch(name) for name in expected} == expected, f"{expected} serve")

    @contextmanager
    def requests(self, *names: str) -> Iterator[list[LoadResults]]:
        with ExitStack() as stack:
            yield [stack.enter_context(load(self._lab, PORTS[name], concurrency=1, request=REQUEST)) for name in names]


def test_bad_releases_leave_the_last_good_version_serving(tmp_path: Path) -> None:
    with lab(managers=1, workers=1) as cluster_lab:
        shop = Shop(cluster_lab, tmp_path)
        shop.up(command=serve("v1"))
        shop.wait_for_versions(route="v1", port="v1", volume="v1")

        with shop.requests("route", "port", "volume") as results:
            shop.fail_up("executable file not found", command=["htpd"])
            shop.fail_up("unable to find user", command=serve("v2"), user="nobody-here")
        assert [result.responses.keys() for result in results] == [{"ok v1"}] * 3

        shop.fail_up(r"exit \(?3", command=["sh", "-c", "httpd -p 80 -h /bin; sleep 1; exit 3"])
        shop.wait_for_versions(route="v1", port="v1", volume="v1")

        with shop.requests("route", "port") as results:
            shop.up(command=serve("v3", delay=1))
        assert [result.responses.keys() for result in results] == [{"ok v1", "ok v3"}] * 2
        assert [shop.fetch(name) for name in SHAPES] == ["v3", "v3", "v1v3"]


def test_failed_rename_restores_the_removed_services_version(tmp_path: Path) -> None:
    with lab(managers=1, workers=0) as cluster_lab:
        shop = Shop(cluster_lab, tmp_path)
        shop.up_one("web", serve("v1"))

        with pytest.raises(LabError, match=r"(?s)service app: .*ImportError.*Serving now: the previous version \(1/1"):
            shop.up_one("app", ["sh", "-c", "echo ImportError; exit 3"])
        shop.wait_for_versions(port="v1")


def test_release_that_only_serves_errors_is_rolled_back(tmp_path: Path) -> None:
    page = r"printf '#!/bin/sh\necho Status: 500 Error; echo' >/www/cgi-bin/index.cgi; chmod +x /www/cgi-bin/index.cgi"
    serve_errors = ["sh", "-c", f"trap exit TERM; mkdir -p /www/cgi-bin; {page}; httpd -f -p 80 -h /www & wait"]
    summary = r"answered (\d+) of \1 requests with 5xx \(shop.internal\), and the previous one 0 of"

    with lab(managers=1, workers=1) as cluster_lab:
        shop = Shop(cluster_lab, tmp_path)
        shop.up_route(serve("v1"))
        shop.wait_for_versions(route="v1")
        tasks = call_host_api(cluster_lab.managers[0], "/tasks")

        with load(cluster_lab, PORTS["route"], concurrency=1, pause=0.3, request=REQUEST) as visitors:
            visitors.until(5)
            with pytest.raises(LabError, match=summary):
                shop.up_route(serve_errors)
        shop.wait_for_versions(route="v1")
        assert call_host_api(cluster_lab.managers[0], f"/tasks/{tasks[0]['ID']}")["DesiredState"] == "running"
