"""Tests that a new cluster with a public address encrypts its overlay networks, and the errors of nodes that cannot."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.harness.data_path import data_path_findings, dropping
from tests.harness.lab import call_host_api, lab

pytestmark = pytest.mark.long

PUBLIC_NETWORK = "192.88.99"  # retired, but counts as public; here it exists only on the lab's own link
HOLD_PORT_SCRIPT = """
import socket, sys
holder = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
holder.bind(("", 51820))
print("bound", flush=True)
sys.stdin.read()
"""


@contextmanager
def using_wireguard_port(host: Host) -> Iterator[None]:
    command = host.command(sys.executable, "-c", HOLD_PORT_SCRIPT)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        assert process.stdout.readline() == "bound\n"
        yield


def test_public_cluster_is_encrypted_and_errors_name_the_fix() -> None:
    with lab(managers=1, workers=2, form=False) as hosts:
        manager, worker, blocked = hosts.hosts
        addresses = {host.name: f"{PUBLIC_NETWORK}.{number}" for number, host in enumerate(hosts.hosts, 1)}
        for host in hosts.hosts:
            host.run("ip", "address", "add", f"{addresses[host.name]}/24", "dev", "eth0")
            hosts.cluster.until(lambda at=host: hosts.cluster.manages(at), "the manager responds")

        init = ("swarm", "init", "--advertise-addr", addresses[manager.name])
        with using_wireguard_port(manager), pytest.raises(LabError, match=r"free the port.*-encryption=off"):
            manager.docker(*init)
        manager.docker(*init)
        assert call_host_api(manager, "/swarm")["DataPathEncryption"]

        token = manager.docker("swarm", "join-token", "--quiet", "worker").strip()
        join = ("swarm", "join", "--token", token, f"{addresses[manager.name]}:2377")
        with using_wireguard_port(worker), pytest.raises(LabError, match=r"did not join.*free the port.*=off"):
            worker.docker(*join)
        assert len(call_host_api(manager, "/nodes")) == 1
        worker.docker(*join)

        with dropping(blocked, "udp dport 51820"), pytest.raises(LabError, match=r"(?s)joined, but.*51820/UDP.*=off"):
            blocked.docker(*join)
        problems = [text for _, text, _ in data_path_findings(hosts) if "slower wireguard-go" not in text]
        assert problems == [], "the node works once its port is open"
