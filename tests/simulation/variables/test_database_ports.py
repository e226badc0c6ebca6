"""Tests how `up`, `plan` and `doctor` point out a database that is published on all addresses."""

import sys

import pytest

from cli.api.client import DaemonClient
from cli.stack.confirm import confirmation
from manager.findings.exposure import find_published_databases
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

WARNING = "service shop_db publishes PostgreSQL"


@pytest.fixture(autouse=True)
def remote_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DaemonClient, "is_remote", True)


def publish(laptop: Checkout, port: str) -> None:
    laptop.write({"compose.yaml": f"services: {{web: {{image: app}}, db: {{image: db, ports: [{port}]}}}}"})


def answer_on_terminal(monkeypatch: pytest.MonkeyPatch, answer: str) -> None:
    def ask(question: str) -> str:
        sys.stdout.write(question)
        return answer

    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    monkeypatch.setattr("builtins.input", ask)


@pytest.mark.parametrize(
    "port", ["'15432:5432'", "5432", "{target: 5432, published: 5432, mode: host, host_ip: 0.0.0.0}"]
)
def test_terminal_is_asked_only_before_the_first_publication(
    laptop: Checkout, monkeypatch: pytest.MonkeyPatch, port: str
) -> None:
    publish(laptop, port)
    answer_on_terminal(monkeypatch, "")
    assert WARNING in laptop.shoal("up -d", code=1)
    assert laptop.cluster.get("/services") == []
    assert WARNING not in laptop.shoal("up -d web")

    answer_on_terminal(monkeypatch, "y")
    assert WARNING in laptop.shoal("up -d")
    assert WARNING not in laptop.shoal("up -d")
    assert WARNING in laptop.shoal("plan")
    [finding] = find_published_databases(laptop.cluster.world.view)
    assert finding.level == "warning"
    assert WARNING in finding.text


@pytest.mark.parametrize("flag", ["--service-ports", "-p 15432:5432"])
def test_one_off_command_asks_before_it_publishes(laptop: Checkout, monkeypatch: pytest.MonkeyPatch, flag: str) -> None:
    publish(laptop, "'5432:5432'")
    answer_on_terminal(monkeypatch, "n")
    assert WARNING in laptop.shoal(f"compose run --detach {flag} db", code=1)
    assert laptop.cluster.get("/services") == []
    assert WARNING not in laptop.shoal("compose run --detach db")


def test_service_with_a_derived_name_is_reported_only_once(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {db.main: {image: db, ports: ['5432:5432']}}"})
    assert "service shop_db.main publishes PostgreSQL" in laptop.shoal("up -d")
    assert "publishes" not in laptop.shoal("up -d")


def test_script_and_yes_only_get_a_warning(laptop: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    publish(laptop, "'5432:5432'")
    assert '"127.0.0.1:5432:5432"' in laptop.shoal("plan", code=2)
    assert WARNING in laptop.shoal("up -d")

    publish(laptop, "'5433:5432'")
    answer_on_terminal(monkeypatch, "n")
    assert WARNING in laptop.shoal("up --dry-run")
    assert WARNING in laptop.shoal("up -d --yes")


def test_single_addresses_and_other_ports_are_not_reported(laptop: Checkout) -> None:
    publish(laptop, "'127.0.0.1:5432:5432', '3306:80'")
    assert "publishes" not in laptop.shoal("up -d")
    assert [*find_published_databases(laptop.cluster.world.view)] == []


def test_deploy_on_the_server_warns_without_asking(laptop: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DaemonClient, "is_remote", False)
    answer_on_terminal(monkeypatch, "n")
    publish(laptop, "'5433:5432'")
    assert WARNING in laptop.shoal("up -d")
