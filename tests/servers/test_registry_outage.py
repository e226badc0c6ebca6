"""Tests that a private image reaches new nodes while its registry is down, even after a leader change."""

from pathlib import Path

from examples.lab.layout import OUTSIDE
from tests.harness.images import busybox_layer
from tests.harness.lab import lab
from tests.harness.upstream import UPSTREAM, upstream


def test_only_the_accepted_service_starts_from_peers(tmp_path: Path) -> None:
    with lab(3, 0, "--insecure-registries", OUTSIDE) as testbed, upstream(testbed, account=("me", "right")) as registry:
        cluster = testbed.cluster
        leader = cluster.leader()
        first, second = (host for host in testbed.hosts if host != leader)
        registry.push("app:1", [busybox_layer()])
        image = f"{UPSTREAM}/app:1@{registry.digest('app:1')}"
        config = ("--config", str(tmp_path))
        first.docker(*config, "login", "--username", "me", "--password-stdin", UPSTREAM, stdin="right")

        def create_service(name: str, node: str) -> None:
            flags = ["--detach", "--with-registry-auth", "--no-resolve-image", "--stop-signal", "KILL"]
            flags += ["--name", name, "--mode", "global", "--constraint", f"node.hostname=={node}"]
            first.docker(*config, "service", "create", *flags, image, "sleep", "3600")

        create_service("app", first.name)
        cluster.until_running("app", 1)
        leader.kill_daemon("manager")
        cluster.until(lambda: cluster.leader() != leader, "another manager is the leader")
        registry.stop()

        create_service("other", second.name)
        cluster.until(
            lambda: "is unreachable" in first.docker("service", "ps", "--no-trunc", "other"), "its pull fails"
        )
        first.docker("service", "rm", "other")

        first.docker("service", "update", "--detach", "--constraint-rm", f"node.hostname=={first.name}", "app")
        cluster.until_running("app", 3)
