"""Assigns a scenario to each row of the failure table. The expected actions and their times come from the table alone."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import NamedTuple

from tests.databases.life.disturbances.outages import Outages
from tests.databases.life.disturbances.site import DisturbedSite, Topology
from tests.databases.predictions.table import Action
from tests.harness.stop_exceptions import FAILOVER_AFTER, HUNG_DISK_AFTER, SILENT_NODE_GRACE_PERIOD
from tests.simulation.sole_writer_outages import cut_off_leased_writer, power_off_unleased_writer
from worker.disk.hangs import PROBE_INTERVAL

# The first server is a manager. The last one is the volume's primary, and the one before it has the replica.
TWO_SERVERS = Topology(servers=2, managers=1)
TWO_WORKERS = Topology(servers=3, managers=1)
THREE_MANAGERS = Topology(servers=3, managers=3)

_PAST_REPLACEMENT = SILENT_NODE_GRACE_PERIOD + 10  # seconds after which a wrong replacement would have started
_PAST_FAILOVER = FAILOVER_AFTER + 10  # seconds after which a wrong failover would have happened


class Scenario(NamedTuple):
    events: list[str]  # the first cells of the rows that it verifies
    topology: Topology
    fail: Callable[[Outages, DisturbedSite], AbstractContextManager[None]]
    min_duration: float = 0  # seconds; the failure also lasts until every predicted action is due
    copies: int = 1
    checks_return: bool = True  # whether the disturbance tester's oracle judges the end of the failure
    has_slow_starts: bool = False


class SimulatedScenario(NamedTuple):
    """Runs in virtual time (tests/simulation/test_failure_table.py), because the lab's site has no shared storage."""

    events: list[str]
    topology: Topology  # the lab's counterpart of the simulated cluster
    observe: Callable[[Path], dict[Action, float]]  # takes an empty directory; returns the seconds until each action


SIMULATED_SCENARIOS = {
    "leased-writer-is-cut-off": SimulatedScenario(
        ["The node of a sole writer on shared storage stays down"], THREE_MANAGERS, cut_off_leased_writer
    ),
    "unleased-writer-dies": SimulatedScenario(
        ["The node of such a writer stays down"], TWO_WORKERS, power_off_unleased_writer
    ),
}

# The longest come first, so that parallel processes finish together.
SCENARIOS = {
    "worker-dies": Scenario(
        [
            "A worker, or one of three managers, loses power",
            "The node of a migration or another run without retries stays down",
        ],
        TWO_WORKERS,
        lambda outages, site: outages.power_loss(site.members[-1:]),
    ),
    "all-workers-die": Scenario(
        ["All workers lose power"],
        TWO_WORKERS,
        lambda outages, site: outages.power_loss(site.workers),
        copies=2,
    ),
    "manager-loses-address": Scenario(
        ["The only manager loses its IP address for under 5 minutes"],
        TWO_WORKERS,
        lambda outages, site: outages.address_loss(site.managers[0]),
        min_duration=_PAST_FAILOVER,
    ),
    "disk-hangs": Scenario(
        ["A disk hangs or turns read-only"],
        TWO_WORKERS,
        lambda outages, site: outages.disk_stall(site.members[-1]),
        checks_return=False,
    ),
    "disk-turns-read-only": Scenario(
        ["A disk hangs or turns read-only"],
        TWO_SERVERS,
        lambda outages, site: outages.read_only_disk(site.members[-1]),
        checks_return=False,
    ),
    "disk-is-full": Scenario(
        ["A disk is full"],
        TWO_SERVERS,
        lambda outages, site: outages.full_disk(site.members[-1]),
        min_duration=HUNG_DISK_AFTER + PROBE_INTERVAL + _PAST_FAILOVER,
        checks_return=False,
    ),
    "manager-disk-hangs": Scenario(
        ["The only manager's disk hangs or is full"],
        TWO_SERVERS,
        lambda outages, site: outages.disk_stall(site.managers[0]),
        min_duration=HUNG_DISK_AFTER + PROBE_INTERVAL + _PAST_FAILOVER,
    ),
    "manager-disk-is-full": Scenario(
        ["The only manager's disk hangs or is full"],
        TWO_SERVERS,
        lambda outages, site: outages.full_disk(site.managers[0]),
        min_duration=_PAST_FAILOVER,
    ),
    "manager-dies": Scenario(
        ["A worker, or one of three managers, loses power"],
        THREE_MANAGERS,
        lambda outages, site: outages.power_loss(site.members[-1:]),
    ),
    "daemon-stalls": Scenario(
        ["A node's `shoald` stalls or stays stopped"],
        TWO_WORKERS,
        lambda outages, site: outages.process_stall(site.members[-1]),
        checks_return=False,
    ),
    "long-cut": Scenario(
        ["A node stays cut off"],
        THREE_MANAGERS,
        lambda outages, site: outages.cut(site.members[-1]),
    ),
    "only-manager-is-cut-off": Scenario(
        ["The only manager is cut off for under 5 minutes"],
        TWO_WORKERS,
        lambda outages, site: outages.cut(site.managers[0]),
        min_duration=_PAST_FAILOVER,
    ),
    "only-manager-reboots": Scenario(
        ["The only manager reboots cleanly within 4 minutes"],
        TWO_SERVERS,
        lambda outages, site: outages.clean_shutdown(site.managers[0]),
        min_duration=_PAST_FAILOVER,
    ),
    "only-manager-dies": Scenario(
        ["The only manager loses power, and has no replica"],
        TWO_WORKERS,
        lambda outages, site: outages.power_loss(site.managers),
        min_duration=_PAST_FAILOVER,
    ),
    "only-manager-dies-with-replica": Scenario(
        ["The only manager loses power, and has the replica"],
        TWO_SERVERS,
        lambda outages, site: outages.power_loss(site.managers),
        min_duration=_PAST_REPLACEMENT,
    ),
    "quorum-is-lost": Scenario(
        ["Two managers lose power"],
        THREE_MANAGERS,
        lambda outages, site: outages.power_loss(site.members[:-1]),
        min_duration=_PAST_REPLACEMENT,
    ),
    "short-cut": Scenario(
        ["A node is cut off, but returns before anything replaces it"],
        TWO_SERVERS,
        lambda outages, site: outages.cut(site.members[-1]),
        min_duration=_PAST_REPLACEMENT,
        has_slow_starts=True,
    ),
    "node-reboots": Scenario(
        ["A worker, or one of three managers, reboots cleanly"],
        THREE_MANAGERS,
        lambda outages, site: outages.clean_shutdown(site.members[-1]),
    ),
}
