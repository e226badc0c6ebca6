"""Provides the scenarios in which workers stop responding. Their clients and daemons have the same version."""

from examples.lab.layout import LabError
from tests.harness.lab import call_host_api, service_containers
from tests.harness.services import IMAGE, SLEEP
from tests.released.corrections.deadlines import happens_within
from tests.released.node import Node

ON_WORKER = ("--constraint", "node.hostname==worker1")

_SUCCESSOR_TIMEOUT = 30  # seconds


def cut_off_site(node: Node, name: str) -> str:
    node.lab.cluster.ask("service", "create", "--detach", "--name", name, *ON_WORKER, IMAGE, *SLEEP)
    return _cut_off_worker(node, name)


def cut_off_scheduled_run(node: Node, name: str) -> str:
    manager = node.lab.hosts[0]
    manager.shoal("service", "create", "--detach", "--name", name, "--schedule", "@yearly", *ON_WORKER, IMAGE, *SLEEP)
    manager.shoal("service", "run", "--detach", name)
    return _cut_off_worker(node, name)


def _cut_off_worker(node: Node, service: str) -> str:
    """Cut the worker off until it is down, and return what has become of the service's task once it is back."""
    cluster = node.lab.cluster
    worker = node.lab.host("worker1")
    cluster.until(lambda: [task.state for task in cluster.tasks(service)] == ["Running"], "the task runs")
    (before,) = cluster.tasks(service)

    node.lab.cut("worker1")
    cluster.until(lambda: before not in cluster.tasks(service), "the manager reacts to the cut", timeout=60)
    node.lab.heal()
    cluster.until_ready(timeout=60)

    def has_survived() -> bool:
        return cluster.tasks(service) == [before]

    def has_stopped() -> bool:
        return any(task.id == before.id and task.state == "Shutdown" for task in cluster.tasks(service))

    cluster.until(lambda: has_survived() or has_stopped(), "the task's fate is decided", timeout=60)
    return "running" if has_survived() and service_containers(worker, service) else "stopped"


def kill_workers(node: Node) -> None:
    node.lab.each(lambda host: host.kill(), node.lab.workers)
    _await_silence(node)


def _await_silence(node: Node) -> None:
    cluster = node.lab.cluster
    marks = ("node", "inspect", "--format", "{{.Status.Message}}", "worker1")
    cluster.until(lambda: cluster.ask(*marks).strip(), "the manager notices the silence", timeout=60)


def report_dead_workers(node: Node, name: str) -> str:
    cluster = node.lab.cluster
    manager = node.lab.hosts[0]
    label = f"com.docker.stack.namespace={name}"
    cluster.ask("service", "create", "--detach", "--name", f"{name}_web", "--label", label, *ON_WORKER, IMAGE, *SLEEP)
    cluster.until_running(f"{name}_web", 1)

    kill_workers(node)
    try:
        manager.shoal("status", name)
    except LabError as error:
        return "problem" if "worker1" in str(error) else str(error)
    return "working"


def count_dead_workers(node: Node, name: str) -> str:
    kill_workers(node)
    report = call_host_api(node.lab.hosts[0], "/shoal/v1/cluster/status")
    return f"{report['Cluster']['ReadyNodes']} ready"


def restart_manager_without_network(node: Node, name: str) -> str:
    """Return the state that the restarted manager gives a healthy worker."""
    manager = node.lab.hosts[0]
    manager.stop()
    node.lab.cut(manager.name)
    manager.start()

    _await_silence(node)
    return node.lab.cluster.ask("node", "inspect", "--format", "{{.Status.State}}", "worker1").strip()


def kill_workers_of_site(node: Node, name: str) -> str:
    manager = node.lab.hosts[0]
    manager.docker("node", "update", "--availability", "pause", manager.name)
    manager.docker("service", "create", "--detach", "--name", name, IMAGE, *SLEEP)
    node.lab.cluster.until_running(name, 1)
    manager.docker("node", "update", "--availability", "active", manager.name)

    kill_workers(node)
    return "running" if happens_within(_SUCCESSOR_TIMEOUT, lambda: service_containers(manager, name)) else "down"
