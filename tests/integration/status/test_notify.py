"""Tests that notifications about failures and recoveries reach receivers, regardless of which manager leads."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster import DaemonCluster, daemon_cluster
from tests.harness.daemon import REPO, Daemon
from tests.harness.file_search import files_containing
from tests.harness.letterbox import NotificationSink
from tests.harness.wait import until

PATH = "/shoal/v1/cluster/receivers"


@pytest.fixture(scope="module")
def cluster() -> Iterator[DaemonCluster]:
    with daemon_cluster(3) as nodes:
        yield nodes


@pytest.fixture
def receiver(cluster: DaemonCluster, tmp_path: Path) -> Iterator[tuple[NotificationSink, int, int]]:
    """Run a fake receiver on the cluster's loopback, and yield it with its HTTP and SMTP ports."""
    command = cluster[0].inside(sys.executable, "-m", "tests.harness.letterbox", str(tmp_path))
    with subprocess.Popen(command, cwd=REPO) as server:
        until((tmp_path / "ports").exists, "the receiver is listening")
        http_port, smtp_port = json.loads((tmp_path / "ports").read_text())
        yield NotificationSink(tmp_path), http_port, smtp_port
        server.terminate()


def receiver_statuses(daemon: Daemon) -> dict[str, str]:
    return {
        entry["Name"]: entry["Status"]
        for entry in map(json.loads, daemon.shoal("notify", "ls", "--json").stdout.splitlines())
    }


def test_alert_and_its_resolution_are_each_sent_once(
    cluster: DaemonCluster, receiver: tuple[NotificationSink, int, int]
) -> None:
    (sink, http_port, smtp_port), leader = receiver, cluster.leader(cluster[0])
    address = f"http://127.0.0.1:{http_port}/the-secret-path"
    hook = leader.shoal("notify", "add", "ops", "-", "--after", "1s", "--only", "services", stdin=address)
    assert hook.returncode == 0, hook.stderr
    mail_flags = ("--from", "shoal@example.com", "--to", "anna@example.com")
    leader.shoal(
        "notify", "add", "anna", f"smtp://127.0.0.1:{smtp_port}", *mail_flags, "--only", "nodes", "--after", "1s"
    )
    assert leader.shoal("notify", "test", "anna").stdout.endswith("the server responded: 250 kept\n")

    (sink.directory / "away").touch()
    spec = {"ContainerSpec": {"Image": "localhost:1/nosuch"}, "RestartPolicy": {"Condition": "none"}}
    leader.call_api("/services/create", "POST", body={"Name": "web", "TaskTemplate": spec})
    until(lambda: "failing since" in receiver_statuses(leader)["ops"], "the delivery failure is reported", every=0.2)
    assert "notifications to ops have been failing since" in leader.shoal("doctor").stdout
    failed = leader.shoal("notify", "test", "ops")
    assert (failed.returncode, "503 Service Unavailable: closed for /***" in failed.stderr) == (1, True)
    (sink.directory / "away").unlink()

    def webhook_values(name: str) -> list[str]:
        return [message["body"][name] for message in sink.messages() if "body" in message]

    until(lambda: webhook_values("Type") == ["fault"], "the alert is delivered once the receiver is back", every=0.1)
    assert webhook_values("Title")[0].startswith("Shoal: service web has 0 of 1 tasks running: ")
    until(lambda: receiver_statuses(leader)["ops"] == "ok", "the delivery is recorded", every=0.2)

    leader.kill()
    other = next(node for node in cluster.daemons if node is not leader)
    until(lambda: not other.api_error("/nodes") and cluster.leader(other), "another manager is the leader", every=0.1)
    until(lambda: len(sink.messages()) == 3, "the alert for the down node is sent", every=0.1)
    assert "is down" in sink.messages()[-1]["subject"]
    other.call_api("/services/web", "DELETE")
    until(lambda: len(webhook_values("Type")) > 1, "the resolution is sent", every=0.1)
    assert webhook_values("Type") == ["fault", "healed"]
    assert webhook_values("Title")[1] == "Shoal: service web was removed"
    leader.start()
    until(
        lambda: sink.messages()[-1].get("subject", "").endswith(": back online"),
        "the node's recovery is sent",
        every=0.1,
    )
    assert not [file for node in cluster.daemons for file in files_containing(node.directory, b"the-secret-path")]
    assert other.shoal("notify", "rm", "ops", "anna").returncode == 0
