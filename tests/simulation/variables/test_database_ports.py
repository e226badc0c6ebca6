"""Tests when a database that is published on all addresses stops a deploy."""

import pytest

from manager.findings.exposure import find_published_databases
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

HARM = "service shop_db publishes PostgreSQL"


def publish(laptop: Checkout, port: str, key: str = "db") -> None:
    laptop.write({"compose.yaml": f"services: {{web: {{image: app}}, {key}: {{image: db, ports: [{port}]}}}}"})


@pytest.mark.parametrize("port", ["'15432:5432'", "5432", "{target: 5432, published: 5432, mode: host}"])
def test_only_the_first_publication_stops(laptop: Checkout, port: str) -> None:
    publish(laptop, port)
    assert HARM in laptop.shoal("plan", code=2)
    assert laptop.shoal("up -d", code=1).count(HARM) == 1
    assert laptop.cluster.get("/services") == []
    assert HARM not in laptop.shoal("up -d web")

    assert laptop.shoal("up -d --yes").count(HARM) == 1
    assert HARM not in laptop.shoal("up -d")
    [finding] = find_published_databases(laptop.cluster.world.view)
    assert HARM in finding.text


def test_another_published_port_stops_again(laptop: Checkout) -> None:
    publish(laptop, "'0.0.0.0:5432:5432'")
    laptop.shoal("up -d")
    publish(laptop, "'0.0.0.0:5432:5432', '5433:5432'")
    assert 'write "0.0.0.0:5433:5432"' in laptop.shoal("up -d", code=1)


@pytest.mark.parametrize(
    "port",
    [
        "'0.0.0.0:5432:5432'",
        "'0.0.0.0::5432'",
        "'[::]:5432:5432'",
        "'0.0.0.0:5431-5433:5431-5433'",
        "{target: 5432, published: 5432, host_ip: 0.0.0.0}",
        "'127.0.0.1:5432:5432'",
        "'3306:80'",
    ],
)
def test_written_address_or_other_port_passes(laptop: Checkout, port: str) -> None:
    publish(laptop, port)
    assert "publishes" not in laptop.shoal("up -d")


def test_writing_the_address_changes_no_service(laptop: Checkout) -> None:
    publish(laptop, "'5432:5432'")
    laptop.shoal("up -d --wait --yes")
    before = laptop.service("db")["Spec"]
    publish(laptop, "'0.0.0.0:5432:5432'")
    laptop.shoal("up -d")
    assert laptop.service("db")["Spec"] == before


def test_renamed_service_keeps_its_port(laptop: Checkout) -> None:
    publish(laptop, "'5432:5432'", "db.main")
    assert "service shop_db.main publishes PostgreSQL" in laptop.shoal("up -d --yes")
    publish(laptop, "'5432:5432'")
    assert "publishes" not in laptop.shoal("up -d")


@pytest.mark.parametrize("flag", ["--service-ports", "-p 15432:5432"])
def test_one_off_command_stops_before_it_publishes(laptop: Checkout, flag: str) -> None:
    publish(laptop, "'5432:5432'")
    assert HARM in laptop.shoal(f"compose run --detach {flag} db", code=1)
    assert laptop.cluster.get("/services") == []
    assert HARM not in laptop.shoal("compose run --detach db")
    assert HARM in laptop.shoal(f"compose run --detach --yes {flag} db")


def test_stopped_one_off_command_starts_no_dependency(laptop: Checkout) -> None:
    services = "web: {image: app}, db: {image: db, ports: ['5432:5432'], depends_on: [web]}"
    laptop.write({"compose.yaml": f"services: {{{services}}}"})
    assert laptop.shoal("compose run --detach --service-ports db", code=1).count(HARM) == 1
    assert laptop.cluster.get("/services") == []


def test_stopped_one_off_command_keeps_the_earlier_job_of_its_name(
    laptop: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish(laptop, "'5432:5432'")
    laptop.shoal("compose run --detach db")
    [job] = laptop.cluster.get("/services")
    monkeypatch.setattr(
        "cli.commands.compose.run.find_earlier_job", lambda *_: job["ID"]
    )  # no containers are simulated

    command = "compose run --detach --name shell --service-ports"
    assert HARM in laptop.shoal(f"{command} db", code=1)
    assert [each["ID"] for each in laptop.cluster.get("/services")] == [job["ID"]]
    laptop.shoal(f"{command} --yes db")
    assert job["ID"] not in [each["ID"] for each in laptop.cluster.get("/services")]


@pytest.mark.parametrize("removal", ["down", "down db", "compose rm -fs db", "service rm shop_db"])
def test_port_stays_deployed_after_a_removal(laptop: Checkout, removal: str) -> None:
    publish(laptop, "'5432:5432'")
    laptop.shoal("up --wait --yes")
    laptop.shoal(removal)
    assert "publishes" not in laptop.shoal("up -d")


def test_port_is_new_again_after_it_was_closed_or_the_data_was_deleted(laptop: Checkout) -> None:
    publish(laptop, "'5432:5432'")
    laptop.shoal("up --wait --yes")
    laptop.shoal("down")
    publish(laptop, "")
    laptop.shoal("up --wait")
    publish(laptop, "'5432:5432'")
    assert HARM in laptop.shoal("up -d", code=1)

    laptop.shoal("up --wait --yes")
    laptop.shoal("down -v --yes")
    assert HARM in laptop.shoal("up -d", code=1)


@pytest.mark.parametrize("key", ["db", "postgres"])
@pytest.mark.parametrize("command", ["up -d", "down"])
def test_port_that_was_closed_after_down_is_new_once_its_service_is_deleted(
    laptop: Checkout, key: str, command: str
) -> None:
    publish(laptop, "'0.0.0.0:5432:5432'")
    laptop.shoal("up --wait")
    laptop.shoal("down")
    publish(laptop, "")
    laptop.shoal("up --wait")
    laptop.write({"compose.yaml": "services: {web: {image: app}}"})
    laptop.shoal("up --wait")
    laptop.shoal(command)

    publish(laptop, "'5432:5432'", key)
    assert "publishes PostgreSQL" in laptop.shoal("up -d", code=1)


def test_removal_that_finds_no_volume_keeps_what_was_deployed(
    laptop: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KEY", "value")  # its name is recorded too, so that the second removal finds something
    laptop.write({"compose.yaml": "services: {db: {image: db, ports: ['5432:5432'], environment: {KEY: $KEY}}}"})
    for command in ("up --wait --yes", "down", "down -v -p shop", "up --wait"):
        laptop.shoal(command)
    assert laptop.service("db")["Endpoint"]["Ports"][0]["PublishedPort"] == 5432
