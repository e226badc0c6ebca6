"""Provides the scenario in which a drain waits for an image that the other node cannot pull."""

from tests.harness.services import IMAGE, SLEEP
from tests.released.corrections.deadlines import happens_within
from tests.released.node import Node

_REPOSITORY = "localhost:5000/unpushed"
_STOP_TIMEOUT = 10  # seconds


def update_during_drain(node: Node, name: str) -> str:
    """Update a `stop-first` service, whose task a drain keeps, to a second image that cannot be pulled."""
    manager, worker = node.lab.hosts
    cluster = node.lab.cluster
    manager.docker("node", "update", "--availability", "pause", worker.name)
    manager.docker("tag", IMAGE, f"{_REPOSITORY}:1")
    flags = ("--detach", "--no-resolve-image", "--stop-grace-period", "1s")
    manager.docker("service", "create", *flags, "--name", name, f"{_REPOSITORY}:1", *SLEEP)
    cluster.until_running(name, 1)
    original = manager.docker("ps", "--quiet")

    manager.docker("node", "update", "--availability", "active", worker.name)
    manager.docker("node", "update", "--availability", "drain", manager.name)
    cluster.until(lambda: "pull" in manager.shoal("service", "ps", "--no-trunc", name), "the drain waits")
    assert manager.docker("ps", "--quiet") == original

    def is_update_paused() -> bool:
        return '"State": "paused"' in manager.docker("service", "inspect", name)

    manager.docker("service", "update", "--detach", "--no-resolve-image", "--image", f"{_REPOSITORY}:2", name)
    cluster.until(is_update_paused, "the update fails", timeout=90)
    has_stopped = happens_within(_STOP_TIMEOUT, lambda: manager.docker("ps", "--quiet") != original)
    return "stopped" if has_stopped else "running"
