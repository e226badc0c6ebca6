"""Tests for which owners a sidecar waits until they are healthy."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.services import Services
from tests.harness.wait import until

BOX = {"image": "busybox:latest", "command": "sleep 100000", "stop_signal": "SIGKILL", "restart": "always"}
SIDECAR = BOX | {"network_mode": "service:app", "command": "httpd -f -p 5432 -h /"}


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon() as node:
        node.docker("load", "-i", str(busybox_archive()))
        yield node


def owner(check: str, **keys: Any) -> dict[str, Any]:
    return BOX | {"healthcheck": {"test": check, "interval": "200ms", "start_period": "5m"}, **keys}


def up(services: Services, directory: Path, **entries: dict[str, Any]) -> None:
    path = directory / "compose.json"
    path.write_text(json.dumps({"name": "shop", "services": entries}))
    result = services.daemon.shoal("compose", "-f", str(path), "up", "-d")
    assert result.returncode == 0, result.stderr


def test_sidecar_starts_while_its_owners_health_check_needs_it(services: Services, tmp_path: Path) -> None:
    up(services, tmp_path, app=owner("wget -qO- http://127.0.0.1:5432/etc/hostname"), proxy=SIDECAR)
    until(lambda: services.running("shop_app"), "the owner is healthy")


@pytest.mark.parametrize(
    ("owner_keys", "sidecar_keys"),
    [
        ({"cap_add": ["NET_ADMIN"]}, {}),
        ({"privileged": True}, {}),
        ({}, {"depends_on": {"app": {"condition": "service_healthy"}}}),
    ],
    ids=["NET_ADMIN", "privileged", "depends_on"],
)
def test_sidecar_waits_for_the_health_of_a_restarted_owner(
    services: Services, tmp_path: Path, owner_keys: dict[str, Any], sidecar_keys: dict[str, Any]
) -> None:
    marker = tmp_path / "state" / "healthy"
    marker.parent.mkdir()
    marker.touch()
    app = owner("test -e /state/healthy", volumes=[f"{marker.parent}:/state:ro"], **owner_keys)
    up(services, tmp_path, app=app, proxy=SIDECAR | sidecar_keys)
    until(lambda: services.running("shop_proxy"), "the sidecar runs")

    def list_containers(name: str) -> list[str]:
        return services.daemon.docker("ps", "-qf", f"name=shop_{name}").split()

    (first,) = list_containers("app")
    (first_sidecar,) = list_containers("proxy")
    marker.unlink()
    services.daemon.docker("service", "update", "--force", "--detach", "shop_app")

    def has_failed_checks() -> bool:
        for id in {*list_containers("app")} - {first}:
            return len(services.daemon.call_api(f"/containers/{id}/json")["State"]["Health"]["Log"] or ()) >= 5
        return False

    def is_waiting() -> bool:
        return any("to run and be healthy" in task["Status"].get("Err", "") for task in services.tasks("shop_proxy"))

    until(lambda: first_sidecar not in list_containers("proxy"), "the sidecar has stopped with its owner")
    until(lambda: has_failed_checks() and is_waiting(), "the sidecar waits for the running owner")
    assert not list_containers("proxy")
    marker.touch()
    until(lambda: list_containers("proxy"), "the sidecar runs again")
