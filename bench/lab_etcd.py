"""Runs etcd with default settings on a lab's manager hosts, as the peer for failover measurements."""

from __future__ import annotations

import http.client
import json
import shutil
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from bench.client import poll_until
from examples.lab.host import Host
from tests.harness.lab import ClusterLab
from tests.harness.netns import socket_in

_CLIENT_PORT, _PEER_PORT = 2379, 2380
# Seconds. etcd holds a write that it forwarded to a dead leader for 7 seconds, which would hide how soon it has a new one.
_WRITE_TIMEOUT = 0.05
_PUT = {"key": "AA==", "value": "AA=="}


def connect_from_bridge(testbed: ClusterLab, address: str, port: int, timeout: float) -> http.client.HTTPConnection:
    """Open a connection to a lab host from outside all hosts."""
    connection = http.client.HTTPConnection(address, port)
    connection.sock = socket_in(Path(f"/proc/{testbed.rack.require_init().pid}/ns/net"))
    connection.sock.settimeout(timeout)
    try:
        connection.sock.connect((address, port))
    except OSError:
        connection.close()
        raise
    return connection


class LabEtcd:
    """Controls one member on each manager host. A member stops with its host."""

    def __init__(self, testbed: ClusterLab) -> None:
        self._testbed = testbed

    def start(self, *hosts: Host) -> None:
        """Start the members on these hosts, and wait until each one accepts writes."""
        members = ",".join(f"{host.name}=http://{host.ip}:{_PEER_PORT}" for host in self._testbed.managers)
        for host in hosts:
            client, peer = f"http://{host.ip}:{_CLIENT_PORT}", f"http://{host.ip}:{_PEER_PORT}"
            host.run(
                "sh", "-c", 'setsid --fork "$@" >>/tmp/etcd.log 2>&1', "sh", shutil.which("etcd") or "etcd",
                "--name", host.name, "--data-dir", "/var/lib/bench-etcd", "--initial-cluster", members,
                "--listen-client-urls", client, "--advertise-client-urls", client,
                "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
            )  # fmt: skip
        for host in hosts:
            self.write(host)

    def write(self, host: Host) -> None:
        """Retry until this member acknowledges a write. Raises TimeoutError after a minute."""
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            with suppress(OSError):
                self._call(host, "kv/put", _PUT, _WRITE_TIMEOUT)
                return
            time.sleep(0.01)
        raise TimeoutError(f"etcd on {host.name} accepts no writes")

    def term(self, host: Host) -> int:
        return int(self._status(host)["raftTerm"])

    def move_leader(self, to: Host) -> None:
        target = self._status(to)["header"]["member_id"]

        def try_move() -> bool:
            for host in self._testbed.managers:
                with suppress(OSError):  # every member but the leader refuses
                    self._call(host, "maintenance/transfer-leadership", {"targetID": target})
            return bool(self._status(to).get("leader") == target)

        poll_until(try_move, 60)

    def _status(self, host: Host) -> Any:
        return self._call(host, "maintenance/status", {})

    def _call(self, host: Host, path: str, body: dict[str, str], timeout: float = 10) -> Any:
        """Call the JSON gateway. Raises OSError if the call fails."""
        with closing(connect_from_bridge(self._testbed, host.ip, _CLIENT_PORT, timeout)) as connection:
            connection.request("POST", f"/v3/{path}", json.dumps(body))
            response = connection.getresponse()
            data = response.read()
        if response.status != 200:
            raise ConnectionError(f"etcd on {host.name} responded with {data!r}")
        return json.loads(data)
