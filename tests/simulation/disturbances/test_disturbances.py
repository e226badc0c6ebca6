"""Runs the disturbances that have found bugs, some seeded ones, and an injected bug for each invariant."""

import asyncio
from dataclasses import replace
from datetime import timedelta
from typing import NamedTuple

import pytest

from common.model import Node, NodeStatus
from common.model.service import TaskRestartPolicy
from common.model.volume_placement import ReplicaLag
from common.protocol.registry_api import AcceptedDigest
from manager.dispatcher import failure_detection, liveness
from manager.loops.services import restart
from manager.loops.tasks import handovers, silence_decision
from manager.loops.volumes import failover_decision
from manager.scheduling.scheduler import chooser
from manager.state.services import exclusive
from manager.state.tasks import slots
from tests.simulation.disturbances import images
from tests.simulation.disturbances.application import JOB
from tests.simulation.disturbances.generate import SHAPES, generate_steps
from tests.simulation.disturbances.oracle import INVARIANTS
from tests.simulation.disturbances.runner import run_steps
from tests.simulation.disturbances.volume import NodeVolumes, Snapshot
from tests.simulation.sequences.target import Violation
from worker.storage.fencing import isolation, lease
from worker.storage.fencing.isolation import IsolationMonitor
from worker.storage.fencing.peer_lease_client import VolumePeerLeaseClient
from worker.storage.fencing.promise_releases import PromiseReleaser
from worker.storage.fencing.suspension import SuspensionVerdict

pytestmark = pytest.mark.long


class InjectedBug(NamedTuple):
    """Replaces `owner.name` with `value`. The `steps` pass without that."""

    steps: str
    owner: object
    name: str
    value: object


BUGS = {
    "no-healthy-task-stops": InjectedBug(
        "cluster store=node2; stop-managers node1 70 node1,node3,node2 2",
        VolumePeerLeaseClient,
        "_needs_renewal",
        lambda self, placement: False,
    ),
    "no-job-dies": InjectedBug(
        "cluster servers=2 sites=1 store=node2 job=node2; stall-daemon node2 12",
        failure_detection,
        "RESPONSIVE_HOST_GRACE_PERIOD",
        liveness.DEFAULT_GRACE_PERIOD,
    ),
    "no-run-starts-twice": InjectedBug(
        "cluster servers=2 job=node2 poll=1; kill node2 15 0",
        slots,
        "restart_policy",
        lambda service: TaskRestartPolicy(condition="any"),
    ),
    "nothing-overlaps": InjectedBug(
        "cluster servers=2 job=node2 poll=1; cut node2 12 node1 0",
        exclusive,
        "forbids_second_writer",
        lambda spec: False,
    ),
    "group-hands-over-together": InjectedBug(
        "cluster servers=2 start=25 job=node2 poll=1; cut node2 20 node1 0",
        handovers,
        "list_other_members",
        lambda view, service: [],
    ),
    "writer-is-replaced-in-time": InjectedBug(
        "cluster managers=3 job=node2 poll=1; cut node2 100 node1,node3 0",
        silence_decision,
        "has_confirmed_lease",
        lambda task, node: False,
    ),
    "nothing-fails-over": InjectedBug(
        "cluster store=node2 poll=1; cut node2 20 node1,node3 0",
        failover_decision,
        "_timeout_for_replica",
        lambda *args: 0.0,
    ),
    "no-write-is-lost": InjectedBug(
        "cluster store=node2; lose-address node2 70 node1,node3 0",
        IsolationMonitor,
        "_suspend_writers",
        lambda self, writers: None,
    ),
    "volumes-share-a-moment": InjectedBug(
        "cluster servers=2 store=node2 volumes=2 poll=1; kill node2 90 0",
        NodeVolumes,
        "_take_snapshots",
        lambda self, volumes: {
            each.name: Snapshot(each.data.epoch, each.data.head - position, self._loop.wall_time())
            for position, each in enumerate(volumes)
        },
    ),
    "stopped-task-is-replaced": InjectedBug(
        "cluster servers=2 job=node2 poll=1; fail-registry forgets node2 share",
        restart,
        "restart_due_at",
        lambda view, service, task: view.now + timedelta(hours=1) if service.id == JOB else None,
    ),
    "service-is-back-in-time": InjectedBug(
        "cluster sites=3 poll=1; kill node2,node3 30 0",
        NodeStatus,
        "may_have_failed",
        property(lambda self: self.state == "down"),
    ),
    "store-fails-over-in-time": InjectedBug(
        "cluster servers=2 store=node2 poll=1; reboot-and-kill node1 10 5 node2 90",
        PromiseReleaser,
        "_request_releases",
        lambda self: asyncio.sleep(0),
    ),
    "status-reports-outage": InjectedBug(
        "cluster sites=1 start=25 store=node2 poll=1; kill node2,node3 30 0",
        NodeStatus,
        "is_silent",
        property(lambda self: self.state == "down"),
    ),
    "deploy-works": InjectedBug(
        "cluster servers=1 sites=1; low-disk node1",
        chooser.NodeChooser,
        "_build_tiers",
        lambda self, build=chooser.NodeChooser._build_tiers: [tier for tier in build(self) if not tier.has_pressure],
    ),
    "drain-completes": InjectedBug(
        "cluster servers=2 poll=1; fail-registry forgets node1 share",
        images,
        "find_accepted_digest",
        lambda view, request: AcceptedDigest(),
    ),
    "cluster-recovers": InjectedBug(
        "cluster servers=2 store=node2 poll=1; lose-address node2 12 node1 0",
        lease,
        "judge_suspension",
        lambda *args, **options: SuspensionVerdict.HOLD,
    ),
}
SEQUENCES = {
    "host-responds-before-its-heartbeats": (
        "cluster style=swarm store=node3 job=node2; stall-manager node1 0.35; cut node1 4.5 node3,node2 2"
    ),
    "drain without a source for the image": "cluster servers=2 style=swarm; fail-registry denies node1 withhold",
    "replica returns before the primary": "cluster store=node2 poll=1; lose-address node1 70 node3,node2 8",
    "short cut of a slow site": "cluster servers=2 start=25 job=node2 poll=1; cut node2 8 node1 0",
    "only manager without an address": "cluster sites=3 job=node2 poll=1; lose-address node1 70 node3,node2 2",
    "only manager cut off": "cluster sites=3 job=node2 poll=1; cut node1 70 node3,node2 2",
    "only manager boots before its network": "cluster sites=3 job=node2 poll=1; reboot-offline node1 10 20",
    "original starts after its successor": "cluster start=25 sites=3; reboot node3 3 5; kill node1,node3 30 7",
    "both servers reboot in turn": "cluster servers=2 store=node2 poll=1; reboot node1,node2 70 2",
    "deploy during a cut": "cluster servers=2 job=node2 poll=1; deploy-during node2 7 cut node2 35 node1 0",
    "deploy moves a sidecar group": "cluster job=node3 poll=1; deploy-during node2 20 cut node1 58 node3,node2 2",
    "node returns as a moved sidecar starts": (
        "cluster servers=2 job=node2 poll=1; deploy-during node1 2 stall-daemon node2 15.95"
    ),
    "deploy just after a power cut": "cluster managers=3 job=node2 poll=1; deploy-during node2 0 kill node2 90 0",
    "leased writer without a quorum": "cluster managers=3 job=node3 poll=1; stop-managers node1,node2 70 node1,node2,node3 0",
    "split follows a cut of the writer's session": "cluster servers=4 managers=3 store=node2 job=node3 poll=1 seed=4; "
    "stop-managers node1,node2,node3 2.5 node2,node4,node3,node1 2; cut node1 1 node4,node2,node3 0.5 exact; split node3,node4 40",
    "only manager's disk stalls": "cluster servers=2 store=node2 poll=1; stall-disk node1 80",
    "leased writer's disk hangs": "cluster managers=3 store=node3 job=node1 poll=1; stall-disk node1 200",
    "primary on the minority side": "cluster servers=4 managers=3 store=node4 volumes=2 poll=1; split node3,node4 70",
    "primary dies while its syncs fail": "cluster store=node2 poll=1; cut-replica-and-kill 35 90",
    "new primary syncs before its store starts": "cluster managers=3 store=node3 poll=1; reboot node3 3 5; "
    "cut-replica-and-kill 41 400",
    "unreachable replica is replaced": "cluster store=node2 volumes=2 poll=1; cut-replica-and-kill 100 400",
    "cut-off manager holds an old volume state": "cluster servers=4 managers=3 style=swarm sites=3 start=25 store=node2 volumes=2 "
    "job=node2 seed=920; split node1,node4 2.5; split node1,node4 40; cut-link node1 node2 2.5; cut-replica-and-kill 70 70",
    **{f"steps of the bug for {invariant}": bug.steps for invariant, bug in BUGS.items()},
}


@pytest.mark.parametrize("name", SEQUENCES)
def test_known_sequence_keeps_the_application_running(name: str) -> None:
    run_steps(SEQUENCES[name].split("; "))


@pytest.mark.parametrize("seed", range(len(SHAPES)))
def test_seeded_sequence_keeps_the_application_running(seed: int) -> None:
    run_steps(generate_steps(seed, 12))


@pytest.mark.parametrize("invariant", INVARIANTS)
def test_injected_bug_violates_its_invariant(invariant: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug = BUGS[invariant]
    monkeypatch.setattr(bug.owner, bug.name, bug.value)
    with pytest.raises(Violation) as raised:
        run_steps(bug.steps.split("; "))
    assert raised.value.invariant == invariant, raised.value


def test_early_host_response_sequence_fails_without_its_rule(monkeypatch: pytest.MonkeyPatch) -> None:
    """The sequence depends on a fraction of a second, so another change could make it pass for the wrong reason."""
    may_be_stalled = failure_detection._may_be_stalled

    def ignore_other_hosts(node: Node, facts: failure_detection.Observations) -> bool:
        times = replace(facts.times, remote_host_response=failure_detection.NEVER)
        return may_be_stalled(node, facts._replace(times=times))

    monkeypatch.setattr(failure_detection, "_may_be_stalled", ignore_other_hosts)
    with pytest.raises(Violation, match="no-job-dies"):
        run_steps(SEQUENCES["host-responds-before-its-heartbeats"].split("; "))


def test_moved_sidecar_sequence_fails_without_its_rule(monkeypatch: pytest.MonkeyPatch) -> None:
    """The node must return in the milliseconds between the sidecar's start and its report."""
    monkeypatch.setattr(handovers, "_list_moved_member_tasks", lambda *args: ())
    with pytest.raises(Violation, match="sidecar_group_moved"):
        run_steps(SEQUENCES["node returns as a moved sidecar starts"].split("; "))


@pytest.mark.parametrize(
    ("name", "owner", "attribute", "value"),
    [
        ("primary on the minority side", isolation, "is_volume_at_risk", lambda *args: not any(args[-1].values())),
        ("primary dies while its syncs fail", failover_decision, "find_lag_report", lambda *args: ReplicaLag()),
    ],
)
def test_partial_partition_loses_writes_without_its_rule(
    name: str, owner: object, attribute: str, value: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner, attribute, value)
    with pytest.raises(Violation, match="no-write-is-lost"):
        run_steps(SEQUENCES[name].split("; "))


def test_replay_repeats_every_event() -> None:
    steps = ["cluster managers=3 poll=1", "lose-address node1 12 node3,node2 2", "reboot node2 3 2", "deploy"]
    first: list[str] = []
    second: list[str] = []
    run_steps(steps, first.append)
    run_steps(steps, second.append)
    assert first == second
