"""Chooses a container's `oom_score_adj`. The kernel kills the process with the highest sum of that score and its own share of the
node's memory, both in thousandths.

1. A score that the container sets is used as it is. Previews set the highest one.
2. Other containers, tasks or not, start 500 above the daemon, but at least at Docker's 0, which the installed daemon results in.
   Scores are relative to the daemon's, because going below that needs a capability that some hosts withhold.
3. Reserved memory is subtracted, and a data store's server gets a further quarter of the node. Each process has the score, so
   in a container that exceeds its reservation, only the part that its smaller processes leave to the largest one is subtracted.
4. The result stays above the score of the daemon, which its manager and the proxy inherit.
"""

from __future__ import annotations

from common.host.oom import EXPENDABLE_OOM_SCORE_ADJUSTMENT
from common.model.container import HostConfig

RESERVATION_ANNOTATION = "shoal.memory-reservation"  # in bytes
DATA_SERVER_ANNOTATION = "shoal.data-server"
_WHOLE_NODE = 1000
_DEFAULT_DISTANCE_TO_DAEMON = 500
_MIN_DISTANCE_TO_DAEMON = 100
_DATA_SERVER_ADVANTAGE = 250


def choose_oom_score(host: HostConfig, node_memory: int, daemon_score: int, spent_reservation: int = 0) -> int:
    """Return the container's `oom_score_adj`. `spent_reservation` is the number of reserved bytes that no longer protect it."""
    if host.oom_score_adj:
        return host.oom_score_adj

    score = max(daemon_score + _DEFAULT_DISTANCE_TO_DAEMON, 0)
    score -= max(reserved_memory(host) - spent_reservation, 0) * _WHOLE_NODE // node_memory
    if DATA_SERVER_ANNOTATION in host.annotations:
        score -= _DATA_SERVER_ADVANTAGE

    score = max(score, daemon_score + _MIN_DISTANCE_TO_DAEMON)
    return min(score, EXPENDABLE_OOM_SCORE_ADJUSTMENT)


def reserved_memory(host: HostConfig) -> int:
    try:
        return int(host.annotations.get(RESERVATION_ANNOTATION, host.memory_reservation))
    except ValueError:  # a user can set any annotation
        return host.memory_reservation
