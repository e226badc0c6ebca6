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

pytestmark = pytest.mark.long

PORT = 2379
TIMEOUT = 300  # seconds; allows for an overloaded machine
PUBLISH_PORT_YAML = f"services: {{db: {{ports: ['0.0.0.0:{PORT}:{PORT}']}}}}\n"
FAST_FAILOVER_YAML = "volumes: {data: {x-shoal: {failover_after: 15s}}}\n"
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
def lab_cluster() -> Iterator[ClusterLab]:
    with lab(managers=3, workers=1) as cluster:
        yield cluster


def debian_archive() -> bytes:
    """Return a minimal stand-in for the example's Debian base image, with etcd, as an image archive."""
    files: dict[str, bytes | str | None] = dict.fromkeys(("lib", "lib64", "usr", "usr/bin"))
    for executable in map(shutil.which, ("etcd", "etcdctl", "getent")):
        assert executable is not None
        linked = subprocess.run(["ldd", executable], capture_output=True, text=True, check=True).stdout
        files[f"usr/bin/{Path(executable).name}"] = Path(executable).read_bytes()
        files |= {path.lstrip("/"): Path(path).read_bytes() for path in re.findall(r"(/\S+) \(0x", linked)}
    return archive([busybox_layer(), layer(files)], ["debian:13-slim"])


def healthy_members(lab_cluster: ClusterLab) -> dict[str, Host]:
    """Return the host of each healthy database member, keyed by slot."""
    filters = {"label": ["com.docker.swarm.service.name=shop_db"], "health": ["healthy"]}
    members = {}
    for host in lab_cluster.hosts:
        for container in call_host_api(host, "/containers/json", filters=filters) if host.state() == "running" else ():
            members[container["Names"][0].split(".")[1]] = host
    return members


def wait_for_all_members(lab_cluster: ClusterLab) -> dict[str, Host]:
    """Wait until all three members are healthy at the same time, and return their hosts."""
    members: dict[str, Host] = {}

    def are_all_healthy() -> bool:
        members.clear()
        members.update(healthy_members(lab_cluster))
        return len(members) == 3

    lab_cluster.cluster.until(are_all_healthy, "all members are healthy", timeout=TIMEOUT)
    return members


@contextmanager
def background_writer(lab_cluster: ClusterLab, ack_file: Path) -> Iterator[Callable[[], set[int]]]:
    """Run a background writer, and yield a function that returns the numbers acknowledged so far."""
    enter = ["nsenter", f"--target={lab_cluster.rack.require_init().pid}", "--net", "--"]
    hosts = [host.ip for host in lab_cluster.hosts]
    ack_file.touch()
    writer = subprocess.Popen([*enter, sys.executable, "-c", WRITER_SCRIPT, str(PORT), str(ack_file), *hosts])
    try:
        yield lambda: {int(line) for line in ack_file.read_text().splitlines(keepends=True) if line.endswith("\n")}
    finally:
        writer.kill()
        writer.wait()


def stored_numbers(lab_cluster: ClusterLab, host: Host) -> set[int]:
    range_request = json.dumps({"key": "AA==", "range_end": "AA==", "keys_only": True})
    response = lab_cluster.outside("curl", "-sf", f"http://{host.ip}:{PORT}/v3/kv/range", "-d", range_request)
    return {int(base64.b64decode(entry["key"])) for entry in json.loads(response)["kvs"]}


def update_status(host: Host) -> dict[str, str]:
    status: dict[str, str] = call_host_api(host, "/services/shop_db")["UpdateStatus"]
    return status


def test_a_database_survives_the_loss_of_each_node(lab_cluster: ClusterLab, tmp_path: Path) -> None:
    (tmp_path / "debian.tar").write_bytes(debian_archive())
    (tmp_path / "more.yaml").write_text(PUBLISH_PORT_YAML)
    first = lab_cluster.managers[0]
    first.docker("load", "--quiet", "-i", str(tmp_path / "debian.tar"))
    files = ("-f", str(REPO / "examples/database/compose.yaml"), "-f", str(tmp_path / "more.yaml"))
    first.shoal("up", "-d", "-p", "shop", *files, timeout=TIMEOUT)
    until = lab_cluster.cluster.until
    placement = wait_for_all_members(lab_cluster)

    with background_writer(lab_cluster, tmp_path / "noted") as acknowledged:

        def until_written() -> None:
            before = len(acknowledged())
            until(lambda: len(acknowledged()) > before + 20, "writes are acknowledged", timeout=TIMEOUT)

        for host in placement.values():
            until_written()
            host.kill()
            until_written()
            host.start()
            until(
                lambda: healthy_members(lab_cluster) == placement,
                "each member is back on the node that holds its data",
                timeout=TIMEOUT,
            )

        down_slot = next(number for number, host in placement.items() if host is not first)
        placement[down_slot].kill()
        until(lambda: down_slot not in healthy_members(lab_cluster), "a member is down")
        first.docker("service", "update", "--detach", "--env-add", "NEW=1", "shop_db")
        until(
            lambda: f"waiting for shop_db.{down_slot} to be healthy" in update_status(first)["Message"],
            "the update is waiting",
        )
        until_written()
        placement[down_slot].start()
        until(lambda: update_status(first)["State"] == "completed", "the update has completed", timeout=TIMEOUT)
        assert healthy_members(lab_cluster) == placement

        (tmp_path / "more.yaml").write_text(PUBLISH_PORT_YAML + FAST_FAILOVER_YAML)
        first.shoal("up", "-d", "-p", "shop", *files, timeout=TIMEOUT)
        lost_slot = next(number for number, host in placement.items() if host is not first)
        placement[lost_slot].kill()
        new_placement = wait_for_all_members(lab_cluster)
        assert {*new_placement.values()} == {*lab_cluster.hosts} - {placement[lost_slot]}, (
            "another node has a new member"
        )
        until_written()
        placement[lost_slot].start()
        lab_cluster.cluster.until_ready(timeout=TIMEOUT)
        until(lambda: healthy_members(lab_cluster) == new_placement, "the old member is not restored", timeout=TIMEOUT)
        assert service_containers(placement[lost_slot], "shop_db") == []
        until_written()
        written = acknowledged()
    for host in new_placement.values():  # a member that just lost its leader may refuse requests
        until(
            lambda host=host: written <= stored_numbers(lab_cluster, host),
            f"{host.name} has all acknowledged writes",
            timeout=TIMEOUT,
        )  # type: ignore[misc]
