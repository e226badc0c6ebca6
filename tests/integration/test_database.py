"""Tests examples/database under continuous writes while each node fails in turn and one node is replaced."""

import base64
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from examples.lab.host import REPO, Host
from tests.harness.images import archive, busybox_layer, layer
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers

PORT = 2379
TIMEOUT = 300  # seconds; allows for an overloaded machine
PUBLISH_PORT_YAML = f"services: {{db: {{ports: ['{PORT}:{PORT}']}}}}\n"
FAST_FAILOVER_YAML = "volumes: {data: {x-shoal: {after: 15s}}}\n"
# Writes consecutive numbers, switches hosts after each failure, and records the acknowledged numbers.
WRITER_SCRIPT = """
import base64, http.client, json, sys, time, urllib.request
port, noted, *hosts = sys.argv[1:]
number = 0
with open(noted, "a", buffering=1) as file:
    while True:
        number += 1
        text = base64.b64encode(b"%d" % number).decode()
        request = json.dumps({"key": text, "value": text}).encode()
        try:
            urllib.request.urlopen(f"http://{hosts[0]}:{port}/v3/kv/put", request, timeout=3).read()
        except (OSError, http.client.HTTPException):
            hosts.append(hosts.pop(0))
            continue
        print(number, file=file)
        time.sleep(0.02)
"""


@pytest.fixture(scope="module")
def made() -> Iterator[ClusterLab]:
    with lab(managers=3, workers=1) as formed:
        yield formed


def debian_archive() -> bytes:
    """Return a minimal stand-in for the example's Debian base image, with etcd, as an image archive."""
    files: dict[str, bytes | str | None] = dict.fromkeys(("lib", "lib64", "usr", "usr/bin"))
    for program in map(shutil.which, ("etcd", "etcdctl", "getent")):
        assert program is not None
        linked = subprocess.run(["ldd", program], capture_output=True, text=True, check=True).stdout
        files[f"usr/bin/{Path(program).name}"] = Path(program).read_bytes()
        files |= {path.lstrip("/"): Path(path).read_bytes() for path in re.findall(r"(/\S+) \(0x", linked)}
    return archive([busybox_layer(), layer(files)], ["debian:13-slim"])


def healthy_members(made: ClusterLab) -> dict[str, Host]:
    """Return the host of each healthy database member, keyed by slot."""
    wish = {"label": ["com.docker.swarm.service.name=shop_db"], "health": ["healthy"]}
    found = {}
    for host in made.hosts:
        for container in call_host_api(host, "/containers/json", filters=wish) if host.state() == "running" else ():
            found[container["Names"][0].split(".")[1]] = host
    return found


def wait_for_all_members(made: ClusterLab) -> dict[str, Host]:
    """Wait until all three members are healthy at the same time, and return their hosts."""
    found: dict[str, Host] = {}

    def are_all_healthy() -> bool:
        found.clear()
        found.update(healthy_members(made))
        return len(found) == 3

    made.cluster.until(are_all_healthy, "all members are healthy", timeout=TIMEOUT)
    return found


@contextmanager
def background_writer(made: ClusterLab, noted: Path) -> Iterator[Callable[[], set[int]]]:
    """Run a background writer, and yield a function that returns the numbers acknowledged so far."""
    enter = ["nsenter", f"--target={made.rack.require_init().pid}", "--net", "--"]
    hosts = [host.ip for host in made.hosts]
    noted.touch()
    writer = subprocess.Popen([*enter, sys.executable, "-c", WRITER_SCRIPT, str(PORT), str(noted), *hosts])
    try:
        yield lambda: {int(line) for line in noted.read_text().splitlines(keepends=True) if line.endswith("\n")}
    finally:
        writer.kill()
        writer.wait()


def stored_numbers(made: ClusterLab, host: Host) -> set[int]:
    everything = json.dumps({"key": "AA==", "range_end": "AA==", "keys_only": True})
    answer = made.outside("curl", "-sf", f"http://{host.ip}:{PORT}/v3/kv/range", "-d", everything)
    return {int(base64.b64decode(found["key"])) for found in json.loads(answer)["kvs"]}


def update_status(host: Host) -> dict[str, str]:
    status: dict[str, str] = call_host_api(host, "/services/shop_db")["UpdateStatus"]
    return status


def test_a_database_survives_the_loss_of_each_node(made: ClusterLab, tmp_path: Path) -> None:
    (tmp_path / "debian.tar").write_bytes(debian_archive())
    (tmp_path / "more.yaml").write_text(PUBLISH_PORT_YAML)
    first = made.managers[0]
    first.docker("load", "--quiet", "-i", str(tmp_path / "debian.tar"))
    files = ("-f", str(REPO / "examples/database/compose.yaml"), "-f", str(tmp_path / "more.yaml"))
    first.shoal("up", "-d", "-p", "shop", *files, timeout=TIMEOUT)
    until = made.cluster.until
    homes = wait_for_all_members(made)

    with background_writer(made, tmp_path / "noted") as acknowledged:

        def until_written() -> None:
            before = len(acknowledged())
            until(lambda: len(acknowledged()) > before + 20, "writes are acknowledged", timeout=TIMEOUT)

        for host in homes.values():
            until_written()
            host.kill()
            until_written()
            host.start()
            until(
                lambda: healthy_members(made) == homes,
                "each member is back on the node that holds its data",
                timeout=TIMEOUT,
            )

        away = next(number for number, host in homes.items() if host is not first)
        homes[away].kill()
        until(lambda: away not in healthy_members(made), "a member is down")
        first.docker("service", "update", "--detach", "--env-add", "NEW=1", "shop_db")
        until(
            lambda: f"waiting for shop_db.{away} to be healthy" in update_status(first)["Message"],
            "the update is waiting",
        )
        until_written()
        homes[away].start()
        until(lambda: update_status(first)["State"] == "completed", "the update has completed", timeout=TIMEOUT)
        assert healthy_members(made) == homes

        (tmp_path / "more.yaml").write_text(PUBLISH_PORT_YAML + FAST_FAILOVER_YAML)
        first.shoal("up", "-d", "-p", "shop", *files, timeout=TIMEOUT)
        lost = next(number for number, host in homes.items() if host is not first)
        homes[lost].kill()
        now = wait_for_all_members(made)
        assert {*now.values()} == {*made.hosts} - {homes[lost]}, "another node has a new member"
        until_written()
        homes[lost].start()
        made.cluster.until_ready(timeout=TIMEOUT)
        until(lambda: healthy_members(made) == now, "the old member is not restored", timeout=TIMEOUT)
        assert service_containers(homes[lost], "shop_db") == []
        until_written()
        written = acknowledged()
    for host in now.values():  # a member that just lost its leader may refuse requests
        until(
            lambda host=host: written <= stored_numbers(made, host),
            f"{host.name} has all acknowledged writes",
            timeout=TIMEOUT,
        )  # type: ignore[misc]
