"""Tests that `depends_on` survives a leader change: waiting tasks do start, and not too early."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness.cluster import LONG_HEARTBEAT_FLAGS, daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.wait import until

# The daemons share one network namespace, in which they would compete for an overlay network's bridge.
COMPOSE_TEMPLATE = """
networks: {{default: {{external: true, name: host}}}}
services:
  init:
    image: busybox:latest
    command: sh -c 'until [ -e /gate/open ]; do sleep 0.1; done'
    volumes: ["{gate}:/gate"]
    stop_signal: SIGKILL
  web:
    image: busybox:latest
    command: sh -c '[ -e /gate/open ] && exec sleep 100000'
    volumes: ["{gate}:/gate"]
    stop_signal: SIGKILL
    deploy: {{replicas: 3, restart_policy: {{delay: 0s}}}}
    depends_on: {{init: {{condition: service_completed_successfully}}}}
"""


def task_states(daemon: Daemon) -> list[str]:
    """Return the state and error of each `shop_web` task."""
    statuses = [task["Status"] for task in daemon.call_api("/tasks", filters={"service": ["shop_web"]})]
    return [f"{status['State']} {status.get('Err', '')}" for status in statuses]


def test_waiting_tasks_start_after_leader_change(tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    gate.mkdir()
    (tmp_path / "compose.yaml").write_text(COMPOSE_TEMPLATE.format(gate=gate))
    with ThreadPoolExecutor() as pool, daemon_cluster(3, 0, *LONG_HEARTBEAT_FLAGS) as cluster:
        cluster.load()
        leader = cluster.leader(cluster[0])
        deployment = pool.submit(leader.shoal, "up", "-d", "-p", "shop", "-f", str(tmp_path / "compose.yaml"))
        wait_message = "waiting for init to complete"
        until(
            lambda: [wait_message in task for task in task_states(leader)] == [True] * 3,
            "all tasks are waiting",
            every=0.1,
        )
        assert not deployment.done(), "`up -d` returns only after all containers have started"
        leader.kill()
        other = next(daemon for daemon in cluster.daemons if daemon is not leader)
        until(lambda: cluster.leader(other) is not leader, "another manager is the leader", every=0.1)
        assert [wait_message in task for task in task_states(other)] == [True] * 3
        (gate / "open").touch()
        leader.start()
        until(
            lambda: [task.startswith("running") for task in task_states(other)] == [True] * 3,
            lambda: f"all tasks are running and none has failed: {task_states(other)}",
            every=0.1,
        )
