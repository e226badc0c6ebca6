"""A node that only runs containers does without its manager's process, and nobody notices."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.services import Services
from tests.harness.wait import until

GLANCES = (
    ("info", "--format", "{{json .Swarm}}"),
    ("network", "ls", "--format", "json"),
    ("network", "ls", "--filter", "label=kind=mine"),
    ("network", "ls", "--filter", "driver=overlay", "--filter", "dangling=true"),
    ("network", "inspect", "unknown"),
    ("logs", "unknown"),
)


@pytest.fixture
def node() -> Iterator[Daemon]:
    with daemon() as made:
        made.docker("load", "-i", str(busybox_archive()))
        yield made


def rest(node: Daemon) -> None:
    """A manager stays for minutes after a request, but not after the daemon's start."""
    node.stop()
    before = node.tail(1000).count("the manager rests")
    node.start()
    until(lambda: node.tail(1000).count("the manager rests") > before, "the manager rests")
    assert node.manager() is None


def glances(node: Daemon) -> list[tuple[int, str, str]]:
    return [(done.returncode, done.stdout, done.stderr) for done in (node.docker_result(*one) for one in GLANCES)]


def events(node: Daemon) -> str:
    return node.docker("events", "--since", "1h", "--until", "0s", "--filter", "scope=swarm")


def test_containers_do_without_it_and_a_service_wakes_it(node: Daemon) -> None:
    node.docker("secret", "create", "kept", "-", stdin="x")
    node.docker("network", "create", "-d", "overlay", "--label", "kind=mine", "wide")
    until(lambda: node.ask("/networks/wide")["IPAM"]["Config"], "the network has addresses")
    awake = glances(node)
    rest(node)
    assert glances(node) == awake
    node.docker("network", "create", "near")
    assert node.docker("run", "--rm", "--network", "near", "busybox", "echo", "here") == "here\n"
    assert node.manager() is None
    with closing(Services(node)) as services, services.service("web", "--secret", "kept", "--network", "wide"):
        services.until_running("web", 1)
        until(lambda: "service create" in events(node), "the first change after the rest is told")
        assert "node update" not in events(node)
    assert "Traceback" not in node.tail(1000)


def test_the_first_answer_after_a_rest_is_that_of_a_node_that_is_well(node: Daemon) -> None:
    rest(node)
    lines = node.curl("/metrics").splitlines()
    assert {"shoal_worker_session_up 1", "shoal_worker_manager_up 1"} <= {line.removesuffix(".0") for line in lines}


def test_a_network_that_is_not_listed_is_found_by_its_id(node: Daemon) -> None:
    id = node.ask("/networks/host", scope="swarm")["Id"]
    rest(node)
    assert node.ask(f"/networks/{id}")["Name"] == "host"


def test_it_rests_again_after_a_project_whose_volume_stays(node: Daemon, tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    service = "{image: busybox, command: sleep 1000, stop_signal: SIGKILL, volumes: ['data:/data']}"
    file.write_text(f"name: shop\nservices:\n  db: {service}\nvolumes:\n  data:\n")
    for words in (("up", "-d"), ("down",)):
        done = node.shoal(*words, "-f", str(file))
        assert done.returncode == 0, done.stderr
    rest(node)
    assert "shop_data" in node.shoal("volume", "ls", "--cluster").stdout
    node.docker("swarm", "init", "--advertise-addr", node.address)
    assert node.docker("node", "ls", "--format", "{{.ManagerStatus}}") == "Leader\n"
