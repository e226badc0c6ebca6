"""Decides which nodes are down, and whether the leader itself may be cut off. This module has no clock and no I/O, and changes nothing.

Silence is weak evidence: a daemon may only be stalled, or the leader's own network may have failed.

1. A node is ready while its last heartbeat is younger than the grace period, and down once it has been silent for that long.
2. Silence counts only while the leader can receive heartbeats, and not before the node has joined.
3. The leader probes the host of a node that has been silent for half the grace period. While the host responds, the node gets up to
   RESPONSIVE_HOST_GRACE_PERIOD, unless it has announced its silence. The leader's own host always responds.
4. While the leader hears no other node, the response of one host counts for all, because its network may just have returned.
5. The first heartbeat after half a grace period without any restarts the grace period of all nodes, which may need longer to reconnect.
6. Those restarts never keep a silent node unmarked for longer than MAX_UNMARKED_SILENCE, or two grace periods if that is longer.

Raft deposes a leader that is cut off, unless it is the only manager. That one would replace every healthy task, so it waits:

7. A wait starts when a node would be down while the leader hears no other node, and either the leader has lost its own address, or
   several nodes are missing and no host responds. One missing node is more likely dead.
8. A ready node is missing unless it has announced its silence. One that this process has never heard is missing only for an only
   manager, and not if the cluster was restored from a backup or forced to continue without its quorum.
9. During the wait, the other silent nodes stay ready, and are marked as cut off. The mark says that the manager has lost its address
   until the address has been back for a grace period.
10. The wait ends with a heartbeat of any other node, or after MAX_CUT_OFF_WAIT. Only such a heartbeat allows another wait.
11. The marked nodes then keep their mark for a new grace period, which restarts whenever another node returns.
12. A manager that restarts during a wait finds the marks, and starts the wait again, even for one node.

manager/dispatcher/liveness.py records the times and applies the decision.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from common.model import Node, NodeStatus
from common.model.node import ADDRESS_LOST_MESSAGE, CUT_OFF_MESSAGE, MAX_CUT_OFF_WAIT
from manager.store.base import StoreView

RESPONSIVE_HOST_GRACE_PERIOD = 15.0  # seconds, as in Swarm
MAX_UNMARKED_SILENCE = 18.0  # seconds; leaves time to check and commit, so that a silent node is marked within 20
SUSPICION_RATIO = 0.5  # of the grace period; leaves time to repeat a lost probe
NEVER = -math.inf


class LocalManager(NamedTuple):
    """Describes the manager that decides. Without a `node_id`, it has no other nodes to be cut off from.

    `is_forced` is set if this process was started by `swarm init --force-new-cluster`.
    """

    node_id: str = ""
    is_forced: bool = False

    def is_remote(self, node_id: str) -> bool:
        return self.node_id not in ("", node_id)


@dataclass
class RecordedTimes:
    """Holds when the manager last observed each event, in seconds of its monotonic clock. Dictionaries are by node ID.

    - `listening_since`: the end of the last period in which it may have missed heartbeats.
    - `first_seen`: when it first found a node in the store, if it had no heartbeat of it then.
    - `remote_heartbeat`, `remote_host_response`: of any node but its own.
    - `contact_regained`: a remote heartbeat that followed SUSPICION_RATIO of the grace period without any.
    - `node_returned`: a remote heartbeat of a node that had sent none for the grace period.
    - `address_missing`: its advertised address belongs on one of its interfaces, and was on none.
    """

    listening_since: float
    heartbeats: dict[str, float] = field(default_factory=dict)
    first_seen: dict[str, float] = field(default_factory=dict)
    host_responses: dict[str, float] = field(default_factory=dict)
    remote_heartbeat: float = NEVER
    remote_host_response: float = NEVER
    contact_regained: float = NEVER
    node_returned: float = NEVER
    address_missing: float = NEVER


class CutOffWait(NamedTuple):
    """Holds the times of the latest wait. `ends_at` is in the future while it lasts."""

    started_at: float = NEVER
    ends_at: float = NEVER


class Observations(NamedTuple):
    """Holds the facts of one check. `grace` is the grace period in seconds, and `wait` is the result of the previous check."""

    now: float
    grace: float
    manager: LocalManager
    times: RecordedTimes
    wait: CutOffWait = CutOffWait()

    def is_within_grace(self, time: float) -> bool:
        return time > self.now - self.grace

    def is_recent(self, time: float) -> bool:
        return time > self.now - self.grace * SUSPICION_RATIO

    @property
    def is_waiting(self) -> bool:
        return self.now < self.wait.ends_at

    @property
    def has_lost_address(self) -> bool:
        return self.is_within_grace(self.times.address_missing)

    @property
    def mark(self) -> str:
        """The status message of a node that is cut off."""
        return ADDRESS_LOST_MESSAGE if self.has_lost_address else CUT_OFF_MESSAGE

    @property
    def hears_no_other_node(self) -> bool:
        return bool(self.manager.node_id) and not self.is_recent(self.times.remote_heartbeat)


class FailureDecision(NamedTuple):
    """Holds the statuses that change and the host:port addresses to probe, both by node ID, and the wait for the next check."""

    statuses: Mapping[str, NodeStatus]
    probes: Mapping[str, str]
    wait: CutOffWait


def detect_failures(view: StoreView, facts: Observations) -> FailureDecision:
    """Apply the rules in one pass over the nodes, and examine only the silent ones further."""
    statuses = {}
    suspects = []
    heartbeats = facts.times.heartbeats
    suspicion_cutoff = facts.now - facts.grace * SUSPICION_RATIO
    grace_cutoff = facts.now - facts.grace
    for node in view.all(Node):
        heard_at = heartbeats.get(node.id, NEVER)
        if heard_at > suspicion_cutoff and node.status.state == "ready" and not node.status.message:
            continue  # by far the most common case
        if heard_at > grace_cutoff and node.status.is_silent:
            statuses[node.id] = replace(node.status, state="ready", message="")
        elif heard_at <= suspicion_cutoff and node.status.state != "down":
            suspects.append(node)

    facts = facts._replace(wait=_end_wait_on_contact(facts))
    if _should_start_wait(view, suspects, facts):
        facts = facts._replace(wait=CutOffWait(facts.now, facts.now + MAX_CUT_OFF_WAIT))

    if facts.is_waiting:
        mark = facts.mark
        suspects = [node for node in suspects if node.status.message != mark]

    probes = {}
    for node in suspects:
        if status := _decide_status(node, facts):
            statuses[node.id] = status
        elif _needs_probe(node, facts):
            probes[node.id] = node.description.peer_address
    return FailureDecision(statuses, probes, facts.wait)


def _decide_status(node: Node, facts: Observations) -> NodeStatus | None:
    """Return the new status of a silent node, or None if it keeps its status."""
    if facts.is_within_grace(_silent_since(node, facts.times)):
        return None

    is_awaited = facts.is_waiting and node.status.state == "ready" and facts.manager.is_remote(node.id)
    if not is_awaited and _has_timed_out(node, facts):
        return replace(node.status, state="down", message=_announced_absence(node) or "heartbeat failure")

    if node.status.message != facts.mark and (is_awaited or node.status.is_cut_off):
        return replace(node.status, message=facts.mark)
    return None


# -- one node


def _silent_since(node: Node, times: RecordedTimes) -> float:
    """Apply rule 2."""
    heard_at = times.heartbeats.get(node.id)
    if heard_at is None:
        heard_at = times.first_seen.get(node.id, NEVER)
    return max(heard_at, times.listening_since)


def _grace_start(node: Node, facts: Observations) -> float:
    """Apply rules 5 and 11."""
    start = max(_silent_since(node, facts.times), facts.times.contact_regained)
    if node.status.is_cut_off:
        return max(start, facts.wait.ends_at, facts.times.node_returned)
    return start


def _has_timed_out(node: Node, facts: Observations) -> bool:
    if _has_exhausted_restarts(node, facts):
        return True

    start = _grace_start(node, facts)
    if facts.is_within_grace(start):
        return False
    if facts.now - start >= RESPONSIVE_HOST_GRACE_PERIOD or _has_announced_silence(node):
        return True
    return not _may_be_stalled(node, facts)


def _has_exhausted_restarts(node: Node, facts: Observations) -> bool:
    """Apply rule 6. For a marked node, the limit counts from the end of the wait."""
    since = _silent_since(node, facts.times)
    if node.status.is_cut_off:
        since = max(since, facts.wait.ends_at)
    return facts.now - since >= max(MAX_UNMARKED_SILENCE, 2 * facts.grace)


def _may_be_stalled(node: Node, facts: Observations) -> bool:
    """Apply rules 3 and 4."""
    if node.id == facts.manager.node_id:
        return True
    if facts.is_within_grace(facts.times.host_responses.get(node.id, NEVER)):
        return True
    return facts.hears_no_other_node and facts.is_within_grace(facts.times.remote_host_response)


def _needs_probe(node: Node, facts: Observations) -> bool:
    """Return whether the node will time out unless its host responds."""
    if facts.is_waiting or facts.grace >= RESPONSIVE_HOST_GRACE_PERIOD:
        return False
    if node.id == facts.manager.node_id or node.status.state != "ready" or not node.description.peer_address:
        return False

    responded_at = facts.times.host_responses.get(node.id, NEVER)
    return not facts.is_recent(max(responded_at, _grace_start(node, facts)))


def _has_announced_silence(node: Node) -> bool:
    return bool(_announced_absence(node)) or node.description.is_leaving


def _announced_absence(node: Node) -> str:
    """Return the reason that the node itself gave for its silence, or ""."""
    if node.description.volume_pool_failed:
        return "volume pool failure"
    return "shut down" if node.status.shutdown else ""


# -- the wait


def _end_wait_on_contact(facts: Observations) -> CutOffWait:
    """Apply rule 10."""
    heard_at = facts.times.remote_heartbeat
    if facts.wait.started_at <= heard_at < facts.wait.ends_at:
        return facts.wait._replace(ends_at=heard_at)
    return facts.wait


def _should_start_wait(view: StoreView, suspects: Sequence[Node], facts: Observations) -> bool:
    """Apply rules 7, 10 and 12."""
    has_waited_in_vain = facts.times.remote_heartbeat < facts.wait.started_at
    if has_waited_in_vain or not facts.hears_no_other_node:
        return False
    if not any(_has_timed_out(node, facts) for node in suspects):
        return False

    missing = _find_missing_nodes(view, suspects, facts)
    if facts.has_lost_address:
        return bool(missing)
    if facts.is_recent(facts.times.remote_host_response):
        return False

    was_waiting = any(node.status.is_cut_off and node.id not in facts.times.heartbeats for node in missing)
    return len(missing) > 1 or was_waiting


def _find_missing_nodes(view: StoreView, suspects: Sequence[Node], facts: Observations) -> list[Node]:
    """Apply rule 8."""
    is_only_manager = all(node.id == facts.manager.node_id for node in view.find(Node, "role", "manager"))
    expects_unheard_nodes = is_only_manager and not facts.manager.is_forced

    missing = []
    for node in suspects:
        if not facts.manager.is_remote(node.id) or node.status.state != "ready" or _has_announced_silence(node):
            continue
        if node.id in facts.times.heartbeats or (expects_unheard_nodes and not node.description.from_backup):
            missing.append(node)
    return missing
