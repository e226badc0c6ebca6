"""Lists the only cases in which Shoal may stop an application that would have kept running without it, and its deadlines for recovery.

The disturbance testers, in virtual time and in the lab, report every other stop of a healthy task. They grant an exception by what
they did to the cluster, and check its `replacement` against the real containers, never against what Shoal reports. A new row needs a
harm that is worse than the stop. Only fencing may stop a task that nothing replaces.

No row covers these:

* A run without retries, such as a migration, on a node that returns within NODE_WAIT. Any other job is a task like the rest.
* The tasks on the workers of an only manager that loses its address, or loses several workers together, for less than NODE_WAIT.
* A database on the worker of an only manager that reboots cleanly, or whose disk stalls or is full.

A task that ends with its host, in a power failure or a shutdown, needs no exception. Nor does one that a deploy replaces.
"""

from enum import Enum, auto
from typing import NamedTuple

DEAD_HOST_GRACE_PERIOD = 5.0  # seconds, for a host that does not even complete a TCP handshake
SILENT_NODE_GRACE_PERIOD = 15.0  # seconds without a heartbeat, for a host that does
HUNG_DISK_AFTER = 60.0  # seconds without a completed write
FREEZE_AFTER = 4.0  # seconds without a response from the hosts of a replica and of a majority of the managers
FENCE_AFTER = 45.0  # seconds without a lease renewal, with the default `failover_after` and stop grace period
FAILOVER_AFTER = 60.0  # seconds
NODE_WAIT = 300.0  # seconds for which a run without retries, and an only manager that may be cut off, wait for a node

RECOVERY_DEADLINE = 20.0  # seconds, plus its start time, until a stateless service is back, given a quorum and a node
STATUS_DEADLINE = 20.0  # seconds of a node's silence after which `status` must not call an unreachable service working


class Replacement(Enum):
    """States what must take the place of a task that an exception stops."""

    RUNNING = auto()  # at the time of the stop, another task runs in its place, and is healthy
    FOLLOWS = auto()  # another node can run it, and does so within RECOVERY_DEADLINE plus its start time
    NONE = auto()  # only for fencing


class Exemption(NamedTuple):
    when: str
    action: str
    replacement: Replacement
    prevents: str


class StopException(Exemption, Enum):
    DEAD_HOST = Exemption(
        when=f"the leader gets no answer at all from a host for {DEAD_HOST_GRACE_PERIOD:.0f} seconds, while the managers have a quorum",
        action="its tasks that can run elsewhere get successors, and each stops once its successor is running and healthy",
        replacement=Replacement.RUNNING,
        prevents="an outage that lasts until a dead server is repaired",
    )
    SILENT_NODE = Exemption(
        when=f"a host answers, but the leader receives no heartbeat from it for {SILENT_NODE_GRACE_PERIOD:.0f} seconds",
        action="its tasks that can run elsewhere get successors, and each stops once its successor is running and healthy",
        replacement=Replacement.RUNNING,
        prevents="tasks that nothing restarts, updates or removes from the load balancers",
    )
    HUNG_DISK = Exemption(
        when=f"a node's disk has completed no write for {HUNG_DISK_AFTER:.0f} seconds, and the cluster has another node",
        action="the node stops sending heartbeats, and is treated like any silent node",
        replacement=Replacement.RUNNING,
        prevents="a database that hangs until its disk is replaced",
    )
    WITHDRAWAL = Exemption(
        when="a silent node returns, and its task still runs",
        action="the successor that was started for that task stops",
        replacement=Replacement.RUNNING,
        prevents="more tasks than the service asks for",
    )
    FREEZE = Exemption(
        when=f"a replicated volume's primary reaches neither its replica's host nor a majority of the managers "
        f"for {FREEZE_AFTER:.0f} seconds, unless the only manager has shut down cleanly",
        action="its writers are paused, and resume with their memory intact",
        replacement=Replacement.NONE,
        prevents="acknowledged writes that a failover would lose",
    )
    FENCING = Exemption(
        when=f"neither the managers nor the replicas renew a primary's lease for {FENCE_AFTER:.0f} seconds, "
        "unless the only manager has shut down cleanly or its disk has stalled",
        action="its writers are stopped",
        replacement=Replacement.NONE,
        prevents="two tasks that write to one volume",
    )
    FAILOVER = Exemption(
        when=f"a primary is silent for {FAILOVER_AFTER:.0f} seconds, while the leader hears the replica's node",
        action="the volume fails over, and loses the writes since its last sync",
        replacement=Replacement.FOLLOWS,
        prevents="a database that is down until a dead server is repaired",
    )
    DRAIN = Exemption(
        when="a user drains a node, and a suitable node has the task's image",
        action="the task moves to that node",
        replacement=Replacement.FOLLOWS,
        prevents="tasks that die unannounced during maintenance",
    )
