"""Forms a cluster from several daemons in one network namespace, which is enough for membership and failover tests.

Each daemon has separate directories and ports, but all share one IP address. For separate hosts, use the lab.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from tests.harness.daemon import TMPFS_DIR, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until

PORT = 2377
# For tests that restart daemons and expect no task to move. On a busy machine, a restart takes longer than the 5 seconds after
# which a node is marked down.
LONG_HEARTBEAT_FLAGS = ("--dispatcher-heartbeat", "60s")


def is_manager(shoald: Daemon) -> bool:
    """Return whether the daemon serves manager requests."""
    return not shoald.api_error("/nodes")


def is_worker(shoald: Daemon) -> bool:
    return "This node is not a swarm manager" in shoald.api_error("/nodes")


def swarm_error(shoald: Daemon) -> str:
    """Return the cluster error that the daemon reports in /info, or ""."""
    return str(shoald.call_api("/info")["Swarm"]["Error"])


class DaemonCluster:
    """Holds the daemons of a cluster. `daemons[0]` initializes it."""

    def __init__(self, daemons: list[Daemon]) -> None:
        self.daemons = daemons
        self._indexes = {id(shoald): index for index, shoald in enumerate(daemons)}

    def __getitem__(self, index: int) -> Daemon:
        return self.daemons[index]

    def address(self, shoald: Daemon) -> str:
        return f"{shoald.address}:{PORT + self._indexes[id(shoald)]}"

    def init(self, *options: str) -> None:
        first = self[0]
        port = f"0.0.0.0:{PORT}"
        first.docker("swarm", "init", "--listen-addr", port, "--advertise-addr", self.address(first), *options)

    def join(self, shoald: Daemon, role: str, by: Daemon | None = None) -> None:
        by = by or self[0]
        token = by.call_api("/swarm")["JoinTokens"][role.capitalize()]
        listen = f"0.0.0.0:{PORT + self._indexes[id(shoald)]}"
        options = ("--token", token, "--listen-addr", listen, "--advertise-addr", self.address(shoald))
        shoald.docker("swarm", "join", *options, self.address(by))

    def node_id(self, shoald: Daemon) -> str:
        return str(shoald.call_api("/info")["Swarm"]["NodeID"])

    def nodes(self, by: Daemon) -> list[dict[str, Any]]:
        nodes: list[dict[str, Any]] = by.call_api("/nodes")
        return nodes

    def until_nodes(self, by: Daemon, count: int, *, managers: int | None = None, timeout: float = 30) -> None:
        """Wait until `count` nodes are ready and, if given, `managers` managers are reachable."""

        def are_nodes_ready() -> bool:
            nodes = self.nodes(by)
            ready = [node for node in nodes if node["Status"]["State"] == "ready"]
            members = [n for n in nodes if (n.get("ManagerStatus") or {}).get("Reachability") == "reachable"]
            return len(ready) == count and managers in (None, len(members))

        until(are_nodes_ready, f"{count} nodes are ready, {managers} of them managers", timeout=timeout, every=0.1)

    def until_unreachable(self, by: Daemon) -> None:
        """Wait until `by` reports a manager as unreachable."""

        def has_unreachable_manager() -> bool:
            return any((n.get("ManagerStatus") or {}).get("Reachability") == "unreachable" for n in self.nodes(by))

        until(has_unreachable_manager, "a manager is reported as unreachable", every=0.1)

    def load(self) -> None:
        """Load the busybox image into every daemon."""
        for shoald in self.daemons:
            shoald.docker("load", "-i", str(busybox_archive()))

    def leader(self, by: Daemon) -> Daemon:
        """Return the daemon that `by` reports as the leader."""
        ids = {
            self.node_id(shoald): shoald for shoald in self.daemons if shoald.process and shoald.process.poll() is None
        }

        def find_leader() -> Daemon | None:
            leaders = [n["ID"] for n in self.nodes(by) if (n.get("ManagerStatus") or {}).get("Leader")]
            return ids.get(leaders[0]) if leaders else None

        return until(find_leader, "a leader is elected") or by


@contextmanager
def daemon_cluster(
    managers: int, workers: int = 0, *options: str, form: bool = True, flags: Sequence[str] = (), disk: Path = TMPFS_DIR
) -> Iterator[DaemonCluster]:
    """Start a cluster of daemons, each with `flags` and with its directories on `disk`.

    `options` are passed to `swarm init`. With `form=False`, the daemons start but do not form a cluster.
    """
    with ExitStack() as stack:
        first = stack.enter_context(daemon(*flags, disk=disk))
        others = [stack.enter_context(daemon(*flags, beside=first, disk=disk)) for _ in range(managers + workers - 1)]
        cluster = DaemonCluster([first, *others])
        if form:
            cluster.init(*options)
            for index, shoald in enumerate(others, 1):
                cluster.join(shoald, "manager" if index < managers else "worker")
            cluster.until_nodes(first, managers + workers, managers=managers)
        yield cluster
