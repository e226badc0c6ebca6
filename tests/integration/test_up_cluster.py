"""`shoal up` and `shoal down -v` on a cluster whose hosts come and go: every node has the image, and no volume is forgotten."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.hosts import Host
from tests.harness.following import followed, write
from tests.harness.lab import Formed, ask, lab, tasks_on
from tests.harness.wait import until

FILE = """
services:
  web:
    build: .
    stop_signal: SIGKILL
    volumes: ["data:/data", "/anonymous"]
    deploy: {mode: global}
volumes: {data: {}}
"""
FOLLOWED = """
services:
  web:
    build: .
    stop_signal: SIGKILL
    deploy: {mode: global}
    develop:
      watch: [{action: sync+restart, path: ./site, target: /site}]
"""


@pytest.fixture(scope="module")
def made() -> Iterator[Formed]:
    with lab(managers=3, workers=1) as formed:
        yield formed


@pytest.fixture(autouse=True)
def remove_stack(made: Formed) -> Iterator[None]:
    """Remove the stack afterwards: both tests deploy it under the same name."""
    yield
    made.cluster.until_ready()
    made.managers[0].shoal("down", "-p", "shop")
    made.cluster.until(lambda: not any(map(tasks_on, made.hosts)), "no host runs a task")


def volumes(host: Host) -> list[str]:
    return [volume["Name"] for volume in ask(host, "/volumes")["Volumes"] or []]


def test_volumes_go_from_every_node_also_by_another_leader(made: Formed, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(FILE)
    (tmp_path / "Dockerfile").write_text("FROM busybox\nCMD echo here >/data/file; exec sleep 100000\n")
    leader, worker = made.cluster.leader(), made.workers[0]
    other = next(host for host in made.managers if host != leader)
    other.shoal("up", "-f", str(tmp_path / "compose.yaml"), "-p", "shop", "--wait")
    assert all(tasks_on(host) and len(volumes(host)) == 2 for host in made.hosts)
    worker.kill()
    made.cluster.until(
        lambda: "Down" in {node.status for node in made.cluster.nodes()}, "the worker is known to be down"
    )
    other.shoal("down", "-v", "-p", "shop")
    leader.kill()
    until(lambda: volumes(other) == [], "the volumes are gone where they can go now")
    for host in (worker, leader):
        host.start()
        until(lambda host=host: volumes(host) == [], "they go from nodes that come back")  # type: ignore[misc]


def test_changed_files_come_to_tasks_on_all_nodes(made: Formed, tmp_path: Path) -> None:
    write(tmp_path, "compose.yaml", FOLLOWED)
    write(tmp_path, "Dockerfile", "FROM busybox\nCOPY site /site\nCMD cat /site/page >>/runs; exec sleep 100000\n")
    write(tmp_path, "site/page", "one ")
    (manager, near, _), [far] = made.managers, made.workers

    def sees(host: Host) -> str:
        return "".join(host.docker("exec", task, "cat", "/runs") for task in host.docker("ps", "-q").split())

    with followed(manager.url, tmp_path, "up", "--watch", "-p", "shop") as said:
        made.cluster.until_running("shop_web", 4)
        write(tmp_path, "site/page", "two ")
        for host in made.hosts:
            made.cluster.until(lambda host=host: sees(host) == "one two ", f"{host.name} has it")  # type: ignore[misc]
        far.freeze()
        write(tmp_path, "site/page", "three ")
        made.cluster.until(lambda: sees(near) == "one two three ", "a node that is silent holds up no other")
        far.thaw()
        made.cluster.until(lambda: sees(far).endswith("three "), "it gets the file later")
        assert "web" in said()
