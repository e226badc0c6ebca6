"""Tests autolock: what stays locked after a manager restarts, and which key unlocks it."""

import base64
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from common.identity import NodeIdentity, NodeSecretKeys
from tests.harness.cluster import DaemonCluster, daemon_cluster, is_manager
from tests.harness.daemon import Daemon
from tests.harness.file_search import files_containing
from tests.harness.services import Services
from tests.harness.wait import until
from worker.membership.stand_in import StandInCertificateFile

pytestmark = pytest.mark.long

LOCKED = (
    'Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.'
)
EARLY = "written-before-there-was-a-key"


@pytest.fixture(scope="module")
def shared_cluster() -> Iterator[DaemonCluster]:
    """Yield three managers and a worker, each running one task."""
    with daemon_cluster(3, 1) as formed:
        formed.load()
        services = Services(formed[0])
        services.create("kept", "--mode", "global")
        services.until_running("kept", 4)
        yield formed
        services.remove("kept")
        services.close()


@pytest.fixture
def cluster(shared_cluster: DaemonCluster) -> DaemonCluster:
    """Return the shared cluster with autolock enabled and all managers running."""
    _set_autolock(shared_cluster, enabled=True)
    return shared_cluster


@pytest.fixture
def cluster_without_autolock(shared_cluster: DaemonCluster) -> DaemonCluster:
    _set_autolock(shared_cluster, enabled=False)
    return shared_cluster


def _set_autolock(cluster: DaemonCluster, *, enabled: bool) -> None:
    """Change the setting if necessary, then wait until every manager has applied it and every node runs its task."""

    def has_applied(manager: Daemon) -> bool:
        identity = _identity(manager)
        has_stand_in = StandInCertificateFile(manager.state).load().node_certificate == identity.certificate
        return (identity.keys is None) == has_stand_in == enabled

    if cluster[0].call_api("/swarm")["Spec"]["EncryptionConfig"]["AutoLockManagers"] != enabled:
        cluster[0].docker("swarm", "update", f"--autolock={str(enabled).lower()}")
    until(lambda: all(map(has_applied, cluster.daemons[:3])), f"all managers have autolock={enabled}", every=0.1)
    with closing(Services(cluster[0])) as services:
        services.until_running("kept", 4)


def _identity(shoald: Daemon) -> NodeIdentity:
    return msgspec.json.decode((shoald.root / "swarm" / "identity.json").read_bytes(), type=NodeIdentity)


def _keys(shoald: Daemon) -> NodeSecretKeys | None:
    return _identity(shoald).keys


def _state(shoald: Daemon) -> str:
    return str(shoald.call_api("/info")["Swarm"]["LocalNodeState"])


def _unlock_key(shoald: Daemon) -> str:
    return shoald.docker("swarm", "unlock-key", "-q").strip()


def _until_manager_responds(shoald: Daemon) -> None:
    until(lambda: is_manager(shoald), "the manager responds again", every=0.1)


def _restart(shoald: Daemon) -> None:
    shoald.stop()
    shoald.start()


def _files_with(shoald: Daemon, *needles: bytes) -> list[Path]:
    """Return the daemon's files that contain any of `needles`."""
    return files_containing(shoald.directory, *needles, without=("layers", "netns"))


def test_no_unlock_key_without_autolock(cluster_without_autolock: DaemonCluster) -> None:
    manager = cluster_without_autolock[0]
    for run in (manager.docker_result, manager.shoal):
        key_result, unlock_result = run("swarm", "unlock-key"), run("swarm", "unlock")
        assert (key_result.returncode, key_result.stdout, key_result.stderr) == (1, "", "no unlock key is set\n")
        assert (unlock_result.returncode, unlock_result.stderr) == (1, "Error: swarm is not locked\n")


def test_restarted_manager_stays_locked_until_key_is_provided(cluster_without_autolock: DaemonCluster) -> None:
    cluster = cluster_without_autolock
    _, locked, _, worker = cluster.daemons
    keys = _keys(locked)
    assert keys is not None
    task = locked.docker("ps", "-q")
    heartbeat_flags = ("--dispatcher-heartbeat", "20s")  # keeps a slow restart from marking the node down
    output = cluster[0].docker("swarm", "update", "--autolock=true", *heartbeat_flags)
    key = _unlock_key(cluster[0])
    assert key in output
    for shoald in cluster.daemons[:3]:
        until(lambda shoald=shoald: _keys(shoald) is None, "a manager has encrypted its keys", every=0.1)  # type: ignore[misc]
    assert _keys(worker) is not None
    until((locked.state / "stand-in.json").exists, "the manager has a certificate for use while locked")

    _restart(locked)
    assert _state(locked) == "locked"
    for run in (locked.docker_result, locked.shoal):
        refused = run("node", "ls")
        assert (refused.returncode, refused.stderr) == (1, f"Error response from daemon: {LOCKED}\n")
    assert locked.docker("ps", "-q") == task
    cluster.until_unreachable(cluster[0])
    _check_still_runs_tasks(cluster, locked)
    needles = [base64.b64encode(value) for value in (keys.cluster, keys.log)] + [keys.cluster, keys.log, key.encode()]
    assert _files_with(locked, keys.tls.splitlines()[1].encode(), *needles) == []

    wrong = locked.docker_result("swarm", "unlock", stdin="SWMKEY-1-" + "A" * 43 + "\n")
    assert (wrong.returncode, wrong.stderr.strip()) == (
        1,
        "Error response from daemon: swarm could not be unlocked: invalid key provided",
    )
    assert locked.docker_result("swarm", "unlock", stdin=key + "\n").returncode == 0
    _until_manager_responds(locked)
    cluster.until_nodes(cluster[0], 4, managers=3)
    assert _keys(locked) is None, "the keys must stay encrypted on disk"
    cluster[0].docker("swarm", "update", "--dispatcher-heartbeat", "5s")


def _list_container_ids(shoald: Daemon) -> set[str]:
    return {container["Id"] for container in shoald.call_api("/containers/json", all="1")}


def _check_still_runs_tasks(cluster: DaemonCluster, locked: Daemon) -> None:
    """Check that the locked manager still acts as a worker: it starts new tasks, and its existing tasks are not replaced."""
    with closing(Services(cluster[0])) as services:
        task_ids = {task["ID"] for task in services.tasks("kept")}
        containers = _list_container_ids(locked)
        services.create("more", "--constraint", f"node.id=={cluster.node_id(locked)}")
        services.until_running("more", 1)
        services.remove("more")
        until(lambda: _list_container_ids(locked) == containers, "the task's container is removed")
        assert {task["ID"] for task in services.tasks("kept")} == task_ids


def test_a_worker_is_never_locked(cluster: DaemonCluster) -> None:
    worker = cluster[3]
    _restart(worker)
    assert _state(worker) == "active"
    cluster.until_nodes(cluster[0], 4, managers=3)


def test_rotated_unlock_key_replaces_old_one_on_all_managers(cluster: DaemonCluster) -> None:
    old, before = _unlock_key(cluster[0]), [_identity(shoald).sealed for shoald in cluster.daemons[:3]]
    cluster[0].docker("swarm", "unlock-key", "--rotate")
    new = _unlock_key(cluster[2])
    assert new != old
    for shoald, sealed in zip(cluster.daemons[:3], before, strict=True):
        until(
            lambda shoald=shoald, sealed=sealed: _identity(shoald).sealed != sealed,
            "a manager has re-encrypted its keys",
        )  # type: ignore[misc]
    _restart(cluster[1])
    assert "invalid key" in cluster[1].docker_result("swarm", "unlock", stdin=old + "\n").stderr
    unlock_result = cluster[1].shoal("swarm", "unlock", stdin=new + "\n")
    assert (unlock_result.returncode, unlock_result.stderr) == (0, "")
    _until_manager_responds(cluster[1])
    cluster.until_nodes(cluster[0], 4, managers=3)


def test_cluster_key_rotation_requires_unlocked_managers(cluster: DaemonCluster) -> None:
    locked, key = cluster[1], _unlock_key(cluster[0])
    node_path = f"/nodes/{cluster.node_id(locked)}"
    locked.flags = ("--labels", "came=back")
    _restart(locked)
    labels = {"came": "back"}
    until(
        lambda: cluster[0].call_api(node_path)["Description"]["Engine"].get("Labels") == labels,
        "the managers have received the locked node's description",
        every=0.1,
    )
    refused = cluster[0].shoal("swarm", "rotate-key")
    assert (refused.returncode, "these managers cannot accept a new cluster key" in refused.stderr) == (1, True), (
        refused.stderr
    )
    assert locked.docker_result("swarm", "unlock", stdin=key + "\n").returncode == 0
    _until_manager_responds(locked)
    cluster.until_nodes(cluster[0], 4, managers=3)
    until(
        lambda: cluster[0].shoal("swarm", "rotate-key").returncode == 0, "the manager has reported that it is unlocked"
    )
    assert _unlock_key(locked) == key
    _restart(locked)
    assert locked.docker_result("swarm", "unlock", stdin=key + "\n").returncode == 0
    _until_manager_responds(locked)
    cluster.until_nodes(cluster[0], 4, managers=3)
    assert _unlock_key(locked) == key


def test_node_that_leaves_is_no_longer_autolocked(cluster: DaemonCluster) -> None:
    leaver = cluster[2]
    old = cluster.node_id(leaver)
    leaver.docker("swarm", "leave", "--force")
    _restart(leaver)
    assert _state(leaver) == "active"
    assert cluster.node_id(leaver) != old
    until(lambda: cluster[0].call_api(f"/nodes/{old}")["Status"]["State"] == "down", "its old node is down", every=0.1)
    cluster[0].docker("node", "rm", old)
    cluster.join(leaver, "manager")
    cluster.until_nodes(cluster[0], 4, managers=3)
    until(lambda: _keys(leaver) is None, "the new manager has encrypted its keys")


def test_locked_node_can_leave_with_force(cluster: DaemonCluster) -> None:
    leaver = cluster[2]
    old = cluster.node_id(leaver)
    _restart(leaver)
    assert _state(leaver) == "locked"
    assert "Use `--force`" in leaver.docker_result("swarm", "leave").stderr
    leaver.docker("swarm", "leave", "--force")
    assert _state(leaver) == "active"
    cluster[0].docker("node", "demote", old)
    until(lambda: not cluster[0].api_error(f"/nodes/{old}", "DELETE"), "its old node is removed", every=0.1)
    cluster.join(leaver, "manager")
    cluster.until_nodes(cluster[0], 4, managers=3)


def test_restart_needs_no_key_after_autolock_is_disabled(cluster: DaemonCluster) -> None:
    cluster[0].docker("swarm", "update", "--autolock=false")
    for shoald in cluster.daemons[:3]:
        until(
            lambda shoald=shoald: _keys(shoald) is not None, "a manager's keys are stored unencrypted again", every=0.1
        )  # type: ignore[misc]
    _restart(cluster[1])
    assert _state(cluster[1]) != "locked"
    cluster.until_nodes(cluster[0], 4, managers=3)


def _record_identities(shoald: Daemon, stop: threading.Event) -> list[NodeIdentity]:
    """Record every version of the node's identity file until `stop` is set."""
    versions = [_identity(shoald)]
    while not stop.wait(0.001):
        if (current := _identity(shoald)) != versions[-1]:
            versions.append(current)
    return versions


def test_init_with_autolock_encrypts_existing_state_and_joiner_keys() -> None:
    with daemon_cluster(2, 0, form=False) as cluster:
        address = cluster.address(cluster[0])
        services = Services(cluster[0])
        services.create("early", "--replicas", "0", "--env", f"EARLY={EARLY}")
        services.close()
        assert _files_with(cluster[0], EARLY.encode())
        output = cluster[0].shoal("swarm", "init", "--autolock", "--advertise-addr", address).stdout
        key = _unlock_key(cluster[0])
        assert key in output
        assert f"{address}\n" in output
        assert address in cluster[0].docker("swarm", "join-token", "worker")
        cluster[0].kill()
        cluster[0].start()
        assert _state(cluster[0]) == "locked"
        assert _files_with(cluster[0], EARLY.encode()) == [], "state from before `swarm init` must be encrypted too"
        assert cluster[0].docker_result("swarm", "unlock", stdin=key + "\n").returncode == 0
        _until_manager_responds(cluster[0])
        stop = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            recorder = pool.submit(_record_identities, cluster[1], stop)
            cluster.join(cluster[1], "manager", cluster[0])
            cluster.until_nodes(cluster[0], 2, managers=2)
            stop.set()
        standalone, *joined = recorder.result()
        assert standalone.keys is not None
        assert joined
        assert [identity for identity in joined if identity.keys is not None] == [], (
            "the joining manager's keys must never be stored unencrypted"
        )
