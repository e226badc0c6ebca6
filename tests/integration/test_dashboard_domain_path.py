"""Tests the path of requests to the dashboard's domain on one daemon, with HAProxy and Pebble."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.dashboard_domain import DomainClient, dashboard_domain
from tests.harness.images import busybox_archive


@pytest.fixture(scope="module")
def audit_log(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("audit") / "audit.log"


@pytest.fixture(scope="module")
def shoald(audit_log: Path) -> Iterator[Daemon]:
    with daemon("--audit-log", str(audit_log)) as instance:
        instance.docker("load", "-i", str(busybox_archive()))
        instance.docker("swarm", "init", "--advertise-addr", instance.address)
        yield instance
        assert "Traceback" not in instance.log.read_text()


@pytest.fixture(scope="module")
def client(shoald: Daemon, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DomainClient]:
    with dashboard_domain(shoald, tmp_path_factory.mktemp("pebble")) as domain_client:
        yield domain_client


@pytest.fixture(scope="module")
def token(shoald: Daemon) -> str:
    return str(shoald.call_api("/shoal/v1/cluster/users", "POST", body={"Name": "root", "Role": "admin"})["Token"])


def test_domain_serves_the_page_and_requires_a_token_for_the_api(client: DomainClient, token: str) -> None:
    assert client.request("GET", "/").headers["Location"] == "/dashboard/"
    for path in ("/info", "/containers/json", "/v1.43/services", "/shoal/v1/cluster/users"):
        assert client.request("GET", path).status == 401
        assert client.request("GET", path, token="shoal_wrong").status == 401
        assert client.request("GET", path, token=token).status == 200
    assert json.loads(client.request("GET", "/dashboard/session", token=token).body)["user"]["name"] == "root"
