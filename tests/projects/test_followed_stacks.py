"""Tests the limits, the order and the sandbox of the builds of followed stacks, on three managers."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.layout import LabError
from tests.harness.followed_site import FollowedSite
from tests.harness.git_server import GitServer, git_server
from tests.harness.lab import ClusterLab, lab

pytestmark = pytest.mark.slow
HANG = "echo hanging; sleep 4321"


@pytest.fixture(scope="module")
def hosts() -> Iterator[ClusterLab]:
    with lab(3, 0, "--build-memory", "128m") as cluster_lab:
        yield cluster_lab


@pytest.fixture(scope="module")
def server(hosts: ClusterLab) -> Iterator[GitServer]:
    with git_server(hosts) as server:
        yield server


def has_hanging_build(hosts: ClusterLab) -> bool:
    return any("sleep 4321" in host.run("busybox", "ps") for host in hosts.hosts)


def test_builds_take_turns_and_the_newest_commit_cancels_an_older_one(hosts: ClusterLab, server: GitServer) -> None:
    first = FollowedSite(hosts, server, "first", 8001)
    second = FollowedSite(hosts, server, "second", 8002)
    first.push("old", HANG)
    first.follow("--every", "1s")
    first.until(lambda: has_hanging_build(hosts), "the build runs")
    second.push("other")
    second.follow()
    second.sync("--detach")
    first.until_logged("hanging")
    assert [build["Status"] for build in second.builds()] == ["queued"]

    first.push("new")
    first.until_served("new")
    second.sync()
    assert second.page() == "other"
    assert [build["Status"] for build in first.builds()] == ["canceled", "deployed"]
    assert not has_hanging_build(hosts)

    first.repository.push({"README": "text"})
    first.sync()
    assert len(first.get()["Revisions"]) == 1
    assert "RUN" not in first.log(), "an unchanged image is not built"


def test_build_that_exceeds_its_memory_is_tried_three_times(hosts: ClusterLab, server: GitServer) -> None:
    site = FollowedSite(hosts, server, "memory", 8003)
    site.push("good")
    site.follow("--every", "1s")
    site.sync()
    site.push("bad", "dd if=/dev/zero of=/dev/null bs=400M count=1")

    def has_given_up() -> bool:
        build = site.builds()[-1]
        return build["Status"] == "failed" and not build["RetryAt"]

    site.until(has_given_up, "the retries end")
    assert site.builds()[-1]["Attempts"] == 3
    assert "memory limit" in site.get()["Trouble"]
    assert site.page() == "good"


def test_busy_build_times_out_without_an_election_or_fencing(
    hosts: ClusterLab, server: GitServer, tmp_path: Path
) -> None:
    leader = hosts.cluster.leader()
    database = {"image": "busybox", "pull_policy": "never", "restart": "always", "volumes": ["data:/data"]}
    database["command"] = ["sh", "-c", "while :; do date >>/data/rows; sleep 0.2; done"]
    volumes = {"data": {"x-shoal": {"copies": 2, "failover_after": "20s"}}}
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": {"db": database}, "volumes": volumes}))
    leader.shoal("up", "--wait", "-p", "rows", "-f", str(tmp_path / "compose.yaml"))
    leader.shoal("volume", "move", "rows_data", leader.name)
    hosts.cluster.until_running("rows_db", 1, without=[host for host in hosts.hosts if host is not leader])
    tasks = hosts.cluster.running("rows_db")

    site = FollowedSite(hosts, server, "busy", 8004)
    site.push("bad", f"for n in $(seq 40); do while :; do :; done & done; yes output & {HANG}")
    site.follow("--timeout", "40s")
    with pytest.raises(LabError, match="was not deployed"):
        site.sync()
    assert "timed out after 40 seconds" in site.builds()[-1]["Error"]
    assert "bytes omitted" in site.log()
    assert site.builds()[-1]["Attempts"] == 1
    assert hosts.cluster.leader() is leader
    assert hosts.cluster.running("rows_db") == tasks
    site.until(lambda: not has_hanging_build(hosts), "the build has stopped")
    site.host.shoal("down", "-p", "busy")


def test_files_outside_the_checkout_are_rejected(hosts: ClusterLab, server: GitServer) -> None:
    for host in hosts.hosts:
        (host.root / "etc/node.env").write_text("SETTING=of-the-node\n")
    site = FollowedSite(hosts, server, "outside", 8005)
    (site.repository.directory / "link").symlink_to("/etc")
    site.follow("-p", "outside")
    for settings, message in (
        ({"build": ".."}, "outside the repository"),
        ({"build": "link"}, "outside the repository"),
        ({"build": site.repository.url}, "outside the repository"),
        ({"build": {"dockerfile": "/etc/node.env"}}, "outside the repository"),
        ({"build": {"additional_contexts": {"more": "/etc"}}}, "outside the repository"),
        ({"build": {"ssh": ["default"]}}, "no SSH agent"),
        ({"volumes": ["~/data:/data"]}, "outside the repository"),
        ({"volumes": ["./.git:/data"]}, "outside the repository"),
        ({"env_file": "link/node.env"}, "node.env"),
    ):
        site.push("bad", **settings)
        with pytest.raises(LabError, match=message):
            site.sync()
    assert not site.get()["Revisions"]
    site.host.shoal("down", "-p", "outside")
