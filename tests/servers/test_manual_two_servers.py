"""Follows the guide for two servers through a real sshd: the loss of the first, the takeover, and its return."""

import re
from collections.abc import Iterator

import pytest

from examples.lab.host import Host
from tests.harness.images import busybox_archive
from tests.harness.manual import Reader
from tests.harness.servers import Servers, bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.slow
NAMES = ("left", "right")
PROJECT = """
name: shop
services:
  left: &db {image: busybox, pull_policy: never, command: sleep 9999, stop_signal: SIGKILL, restart: always, volumes: ["left:/data"]}
  right: {<<: *db, volumes: ["right:/data"]}
volumes:
  left: {x-shoal: {copies: 1}}
  right: {x-shoal: {copies: 1}}
"""
PROJECT_WITH_VALUES = """
name: shop
services:
  db:
    image: busybox
    pull_policy: never
    command: sleep 9999
    stop_signal: SIGKILL
    restart: always
    environment: {POSTGRES_PASSWORD: "${POSTGRES_PASSWORD}"}
    secrets: [api_key]
    volumes: ["data:/data", /cache]
secrets:
  api_key: {external: true}
volumes:
  data: {x-shoal: {copies: 1, failover_after: 15s}}
"""


def append_row(servers: Servers, service: str, row: str) -> None:
    command = ("compose", "exec", "-T", service, "sh", "-c", f"echo {row} >>/data/rows")
    until(lambda: servers.laptop.try_shoal(*command).returncode == 0, f"{service} runs", timeout=120, every=2)


def wait_for_replica(host: Host, name: str, rows: list[str]) -> None:
    script = f"cd /var/lib/shoal/volumes/.copies/shop_{name} && test -e copy.json && cat data/rows || true"
    until(
        lambda: host.run("sh", "-c", script).split() == rows, f"{host.name} has {rows} in {name}", timeout=90, every=1
    )


@pytest.fixture
def servers() -> Iterator[Servers]:
    with bare_servers(2) as started:
        yield started


@pytest.mark.parametrize("managers", [1, 2])
def test_survivor_takes_over_and_the_lost_server_rejoins(servers: Servers, managers: int) -> None:
    laptop = servers.laptop
    lab = servers.lab
    lost, survivor = servers.hosts
    first, second = map(servers.address, servers.hosts)
    addresses = {"root@203.0.113.1": first, "root@203.0.113.2": second}
    with Reader(lab, "docs/guides/two-servers.md", str(laptop.directory), laptop.command, addresses) as reader:
        flags = {"create": "create --managers 2"} if managers == 2 else {}
        assert "shoal cluster take-over" in reader.run_block("cluster create", flags)
        servers.lab.each(lambda host: host.docker("load", "--input", str(busybox_archive())))
        (laptop.directory / "compose.yaml").write_text(PROJECT)
        laptop.shoal("up", "--wait")
        for name, primary, replica in (("left", lost, survivor), ("right", survivor, lost)):
            laptop.shoal("volume", "move", f"shop_{name}", primary.name)
            append_row(servers, name, "before")
            wait_for_replica(replica, name, ["before"])
        assert "Nothing was changed" in laptop.try_shoal("cluster", "take-over", "--yes", second).stdout

        lost.kill()
        survivor.kill()
        servers.boot(survivor)
        until(survivor.answers, "the survivor has rebooted")
        assert f"shoal cluster take-over {second}" in laptop.try_shoal("cluster", "remove", "--force", first).stdout
        assert "replica of" in reader.run_block("take-over", {"take-over": "take-over --yes"})
        laptop.shoal("cluster", "take-over", "--yes", second)  # as after an interruption
        if managers == 1:
            laptop.shoal("up", "--wait")
        for name in NAMES:
            append_row(servers, name, "after")

        servers.boot(lost)
        until(lost.answers, "the lost server is back")
        if managers == 1:  # it promotes its stale replica
            choose = ("-H", f"ssh://{first}", "volume", "choose", "shop_right", lost.name)
            until(lambda: laptop.try_shoal(*choose).returncode == 0, "its cluster fails over", timeout=120, every=2)
        assert "swarm leave --force" in laptop.try_shoal("cluster", "add", first).stdout
        reader.run_block("swarm leave")
        for name in NAMES:
            wait_for_replica(lost, name, ["before", "after"])


def test_takeover_saves_the_values_of_a_fenced_database(servers: Servers) -> None:
    laptop = servers.laptop
    lost, survivor = servers.hosts
    first, second = map(servers.address, servers.hosts)
    addresses = {"root@203.0.113.1": first, "root@203.0.113.2": second}
    with Reader(servers.lab, "docs/guides/two-servers.md", str(laptop.directory), laptop.command, addresses) as reader:
        reader.run_block("cluster create")
        servers.lab.each(lambda host: host.docker("load", "--input", str(busybox_archive())))
        (laptop.directory / "compose.yaml").write_text(PROJECT_WITH_VALUES)
        reader.run("printf hunter2 | shoal secret create api_key -; shoal env set POSTGRES_PASSWORD='c0rrect $horse'")
        laptop.shoal("node", "update", "--availability", "pause", lost.name)
        laptop.shoal("up", "--wait")
        laptop.shoal("node", "update", "--availability", "active", lost.name)
        append_row(servers, "db", "before")
        wait_for_replica(lost, "data", ["before"])

        lost.kill()
        statuses = ("ps", "--all", "--format", "{{.Status}}")
        until(lambda: re.search("paused by fencing|Exited", survivor.docker(*statuses)), "fencing", timeout=20, every=1)
        output = reader.run_block("take-over", {"take-over": "take-over --yes"})
        assert "hunter2" not in output
        assert "c0rrect" not in output
        anonymous_volume = re.search(r"/cache of service shop_db: (\w+)", output)[1]

        saved_file = re.search(r"tasks in (\S+)", output)[1]
        reader.run_block("env import", {"~/.shoal/take-over/20270104-214934-1.txt": saved_file})
        laptop.shoal("up", "--wait")
        values = laptop.shoal("compose", "exec", "-T", "db", "sh", "-c", "echo $POSTGRES_PASSWORD; cat /run/secrets/*")
        assert values.splitlines()[-2:] == ["c0rrect $horse", "hunter2"]
        assert anonymous_volume in laptop.shoal("volume", "ls", "--quiet")
