"""Tests suspended writers with the real lease, freezer and watchdog, on cgroup v1 and v2."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from common.errors import Conflict
from common.model import SECOND, VolumePlacement, VolumePlacementSpec
from common.model.container import ContainerConfig
from common.settings import DaemonSettings
from tests.harness.release import install_release
from tests.harness.wait import eventually, until
from worker.agent.shutdown import HostShutdown
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.record import ContainerState, MountPoint
from worker.engine.lifecycle import execs, freezer, stopping
from worker.runtime import cgroups
from worker.runtime.cgroups import Cgroup, CgroupHierarchies
from worker.runtime.markers import SUSPENDED_MARKER
from worker.storage.fencing import deadline_file, guard
from worker.storage.fencing.lease import VolumeLease, _is_locked, _probe_watchdog, seconds_since_boot

FAILOVER_AFTER = 3600  # seconds; tests advance the clock instead of waiting
DATA, LOGS = (
    VolumePlacement(
        id=name,
        spec=VolumePlacementSpec(name=name, failover_after=FAILOVER_AFTER * SECOND),
        primary="a",
        replicas=["b"],
    )
    for name in ("data", "logs")
)
# A child writes, so killing only the main process is not enough.
_SCRIPT = "trap 'echo saved >>$0; exit' TERM; exec 3<&0; cat <&3 >>$0 & wait"


class Node:
    """Runs one task that appends its input to a file."""

    def __init__(self, directory: Path) -> None:
        self.skipped_seconds = 0.0
        self.directory = directory
        self.lease_directory = directory / "lease"
        self.output = directory / "output"
        self.id = f"shoal-test-{os.urandom(6).hex()}"
        self.group = Cgroup(self.id)
        self.watchdog = guard.FencingWatchdog(guard.send_stop_signal, guard.kill_container)
        self.reported_volumes: list[str] = []  # whose writer was reported as killed
        volumes = SimpleNamespace(record_killed_writer=self.reported_volumes.extend)
        self.deps = Mock(runtime=SimpleNamespace(kill=self._signal), volumes=volumes)

        controllers = {self.group.controller_dir("pids"), self.group.controller_dir("freezer")}
        for controller in controllers:
            controller.mkdir()
        joins = "".join(f"echo $$ >{controller}/cgroup.procs; " for controller in controllers)
        self.process = subprocess.Popen(["sh", "-c", joins + _SCRIPT, self.output], stdin=subprocess.PIPE, bufsize=0)
        (directory / "pid").write_text(str(self.process.pid))
        (directory / "config.json").write_text(json.dumps({"linux": {"cgroupsPath": self.id}}))

    def clock(self) -> float:
        return seconds_since_boot() + self.skipped_seconds

    async def _signal(self, _: str, signum: int) -> None:
        self.process.send_signal(signum)

    def start_daemon(self, stored=(DATA, LOGS), status="running") -> None:
        mounts = [MountPoint(type="volume", destination=f"/{name}", name=name, rw=True) for name in ("data", "logs")]
        config = ContainerConfig(labels={TASK_LABEL: "task"})
        record = SimpleNamespace(id=self.id, name="db", config=config, mounts=mounts)
        self.container = Container(record, ContainerState(status=status), Mock(bundle_dir=lambda _: self.directory))
        freezer.recover_freezes(self.container)

        settings = Mock(DaemonSettings, state=self.directory, cgroup_root="")
        self.lease = VolumeLease(
            settings,
            Mock(list=lambda: [self.container]),
            lambda: "a",
            self.clock,
            record_kill=self.reported_volumes.extend,
        )
        self.lease.recover(stored)

    def suspend(self) -> None:
        """Suspend the task, and queue a write that it performs as soon as it runs."""
        self.lease.suspend_writer(self.container)
        until(self.group.is_fully_frozen, "the task is frozen")
        self.process.stdin.write(b"queued\n")

    def outlast_lease(self) -> None:
        self.skipped_seconds += FAILOVER_AFTER
        self.run_watchdog()

    def run_watchdog(self) -> float:
        return guard.check_deadlines(self.watchdog, str(self.lease_directory))

    def expire_deadline_file(self) -> None:
        """Expire the lease for a watchdog process, which reads the real clock."""
        [(since, deadline)] = deadline_file.read_fencing_deadlines(self.lease_directory)
        deadline_file.write_lease_start_times(self.lease_directory, [since - deadline.kill_after])
        _probe_watchdog(self.lease_directory, wake=True)

    def assert_frozen(self) -> None:
        assert self.group.is_fully_frozen()
        assert len(self.group.pids()) == 2
        assert not self.output.read_text()

    def assert_resumed(self) -> None:
        self.run_watchdog()
        until(lambda: self.output.read_text() == "queued\n", "the task writes")
        assert self.process.poll() is None
        assert self.container.resumed_at
        assert not self.reported_volumes

    def assert_killed_without_running(self) -> None:
        until(lambda: not self.group.pids(), "all processes are dead")
        assert not self.output.read_text()

    def remove(self) -> None:
        self.group.freeze()
        self.group.kill_if_frozen()
        self.process.communicate()
        until(self.group.try_remove, "the cgroup is removed")

        (self.lease_directory / deadline_file.DEADLINE_FILE).unlink()
        until(lambda: not _probe_watchdog(self.lease_directory, wake=True), "the watchdog has exited")


@pytest.fixture(params=["v1", "v2"])
async def node(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    mounted = cgroups.cgroup_hierarchies()
    if not (mounted.version == 1 if request.param == "v1" else mounted.v2):
        pytest.skip(f"cgroup {request.param} is not mounted")
    if request.param == "v2":
        monkeypatch.setattr(cgroups, "cgroup_hierarchies", lambda: CgroupHierarchies({}, mounted.v2))

    node = Node(tmp_path)
    for module in (freezer, guard):
        monkeypatch.setattr(module, "time", Mock(clock_gettime=lambda _: node.clock()))
    try:
        node.start_daemon()
        node.lease.record_leader_ack(node.clock())
        await node.lease.admit_task(node.container)
        await eventually(node.output.exists, "the task has started")
        yield node
    finally:
        node.remove()


@pytest.mark.parametrize("restarts", [0, 2])
async def test_writer_survives_an_outage_until_all_volumes_are_renewed(node: Node, restarts: int) -> None:
    node.suspend()
    node.outlast_lease()
    for _ in range(restarts):
        node.start_daemon()
    node.lease.set_desired([DATA, LOGS])
    node.lease.renew_from_replica_promises(DATA, node.clock())
    node.run_watchdog()
    node.assert_frozen()

    node.lease.renew_from_replica_promises(LOGS, node.clock())
    node.assert_resumed()


async def test_delayed_renewals_do_not_resume_a_writer(node: Node) -> None:
    before_freeze = node.clock()
    node.suspend()
    node.lease.record_leader_ack(before_freeze)
    node.assert_frozen()

    after_freeze = node.clock()
    node.outlast_lease()
    node.lease.record_leader_ack(after_freeze)
    node.assert_frozen()


@pytest.mark.parametrize(
    "logs",
    [
        pytest.param([replace(LOGS, primary="b", epoch=2)], id="failed over"),
        pytest.param([replace(LOGS, epoch=3)], id="moved back"),
        pytest.param([replace(LOGS, pending_removal=True)], id="being removed"),
        pytest.param([replace(LOGS, id="other")], id="created again"),
        pytest.param([], id="removed"),
    ],
)
async def test_writer_is_killed_once_a_manager_confirms_that_a_volume_has_left(node: Node, logs) -> None:
    node.suspend()
    node.start_daemon([DATA, *logs])
    node.assert_frozen()

    node.lease.set_desired([DATA, *logs])
    node.lease.record_leader_ack(node.clock())
    node.assert_killed_without_running()


async def test_writer_resumes_if_its_volumes_no_longer_need_a_lease(node: Node) -> None:
    node.suspend()
    node.outlast_lease()
    node.start_daemon([])
    node.lease.set_desired([replace(DATA, replicas=[]), replace(LOGS, replicas=[])])
    node.lease.record_leader_ack(node.lease.heartbeat_timestamp())
    node.assert_resumed()


async def test_stop_before_the_deadline_is_graceful(node: Node) -> None:
    node.suspend()
    node.start_daemon()
    await stopping.signal_container(node.deps, node.container, signal.SIGTERM)
    await eventually(lambda: "saved" in node.output.read_text(), "the task has saved its data")
    assert not node.reported_volumes


async def test_grace_period_of_a_managers_stop_ends_with_the_lease(node: Node) -> None:
    node.container.is_final_run = True
    node.lease._write_deadlines()
    assert deadline_file.read_fencing_deadlines(node.lease_directory)

    node.outlast_lease()
    node.assert_killed_without_running()


async def test_non_terminating_signal_neither_thaws_nor_kills_a_suspended_writer(node: Node) -> None:
    node.suspend()
    node.outlast_lease()
    await stopping.kill(node.deps, node.container, "WINCH")
    node.run_watchdog()
    node.assert_frozen()


async def test_shutdown_stops_a_writer_without_waiting_for_the_managers(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def stop_for_shutdown(_) -> None:
        await stopping.signal_container(node.deps, node.container, signal.SIGTERM)

    async def wait_for_evacuation(**_) -> None:
        node.suspend()
        await eventually(lambda: "saved" in node.output.read_text(), "the task has saved its data")

    monkeypatch.setattr(f"{HostShutdown.__module__}.is_host_shutting_down", lambda: True)
    shutdown = HostShutdown(
        containers=Mock(list=lambda: [node.container], stop_for_shutdown=stop_for_shutdown),
        quiescer=Mock(),
        replicator=Mock(replicated_volume_names=list),
        reporter=AsyncMock(wait_for_evacuation=wait_for_evacuation),
        drain_task=AsyncMock(),
        health=AsyncMock(report_shutdown=Mock()),
        offer_promises=AsyncMock(),
        stop_containers=stop_for_shutdown,
    )
    await shutdown.run_if_host_is_stopping(Mock(), Mock())


async def test_writer_is_killed_once_its_node_was_removed(node: Node) -> None:
    node.lease.record_node_removal()
    assert node.process.poll() is None, "a running writer keeps its grace period"

    node.suspend()
    node.lease.record_node_removal()
    node.assert_killed_without_running()


@pytest.mark.parametrize("restarts", [0, 1])
async def test_paused_writer_survives_an_outage_and_stays_paused(node: Node, restarts: int) -> None:
    await stopping.pause(node.deps, node.container)
    node.suspend()
    node.outlast_lease()
    for _ in range(restarts):
        node.start_daemon(status="paused")
    node.lease.record_leader_ack(node.clock())
    node.run_watchdog()
    node.assert_frozen()

    await stopping.unpause(node.deps, node.container)
    node.assert_resumed()


@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGKILL])
async def test_stop_past_the_deadline_kills_and_reports_it(node: Node, signum: int) -> None:
    node.suspend()
    node.outlast_lease()
    await stopping.signal_container(node.deps, node.container, signum)
    node.assert_killed_without_running()
    assert node.reported_volumes == ["data", "logs"]
    assert node.container.is_permanently_stopped, "`docker restart` must not start it without a lease"

    node.container.set_state(status="exited")
    assert "without a grace period" in node.lease.fencing_reason(node.container)


async def test_daemon_that_stalls_while_resuming_a_writer_kills_it(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.suspend()
    monkeypatch.setattr(freezer, "_has_passed", Mock(side_effect=[False, True]))
    node.lease.record_leader_ack(node.clock())
    node.assert_killed_without_running()


async def test_managers_stop_waits_for_the_renewal(node: Node) -> None:
    node.suspend()
    node.outlast_lease()
    asyncio.get_running_loop().call_soon(node.lease.record_leader_ack, node.clock())
    await node.lease.wait_for_resumption(node.container)
    node.assert_resumed()


async def test_no_other_operation_thaws_a_suspended_writer(node: Node) -> None:
    node.suspend()
    node.outlast_lease()
    with pytest.raises(Conflict, match="paused by fencing"):
        await stopping.unpause(node.deps, node.container)
    with pytest.raises(Conflict, match="paused by fencing"):
        execs._check_can_exec(node.container)
    for hold in (freezer.freeze_for_commit(node.container), freezer.freeze_containers([node.container])):
        async with hold:
            pass
    node.assert_frozen()


async def test_renewal_does_not_interrupt_a_commit(node: Node) -> None:
    async with freezer.freeze_for_commit(node.container):
        node.suspend()
        node.lease.record_leader_ack(node.clock())
        node.assert_frozen()
    node.assert_resumed()


async def test_watchdog_keeps_checking_and_kills_a_thawed_writer(node: Node) -> None:
    node.suspend()
    node.outlast_lease()
    assert node.run_watchdog() <= node.clock() + guard.FROZEN_RECHECK_INTERVAL

    node.expire_deadline_file()
    await node.lease._sync_watchdog()
    await eventually(lambda: _is_locked(node.lease_directory), "a watchdog has started past the deadline")
    node.assert_frozen()

    node.group.thaw()
    await eventually(lambda: not node.group.pids(), "all processes are dead")


async def test_suspension_by_version_0_5_0_is_adopted(node: Node) -> None:
    node.suspend()
    (node.directory / SUSPENDED_MARKER).write_text("")
    (node.directory / "held").touch()
    node.start_daemon()
    node.outlast_lease()
    node.assert_frozen()

    node.lease.record_leader_ack(node.clock())
    node.assert_resumed()


@pytest.fixture
async def old_watchdog(node: Node) -> AsyncIterator[subprocess.Popen]:
    """Run the watchdog of version 0.5.0, without detaching it."""
    fifo = node.lease_directory / guard.WAKE_FIFO
    os.mkfifo(fifo)
    code = "import importlib, sys; importlib.import_module(sys.argv[1]).run_fencing_watchdog(sys.argv[2])"
    command = [sys.executable, "-Sc", code, guard.__name__, node.lease_directory]
    with subprocess.Popen(command, cwd=install_release("e7cec61f") / "source", env={}) as process:  # noqa: ASYNC220
        try:
            await eventually(lambda: guard._has_open_file(process.pid, fifo.stat()), "the watchdog is running")
            yield process
        finally:
            process.kill()


@pytest.mark.usefixtures("old_watchdog")
async def test_surviving_watchdog_kills_a_suspended_writer_without_resuming_it(node: Node) -> None:
    node.suspend()
    node.expire_deadline_file()
    node.assert_killed_without_running()


async def test_surviving_watchdog_is_replaced(node: Node, old_watchdog: subprocess.Popen) -> None:
    await node.lease._sync_watchdog()
    await eventually(lambda: old_watchdog.poll() == -signal.SIGKILL, "the old watchdog has exited")
    assert _is_locked(node.lease_directory)

    node.suspend()
    node.expire_deadline_file()
    node.lease.record_leader_ack(node.clock())
    node.assert_resumed()
