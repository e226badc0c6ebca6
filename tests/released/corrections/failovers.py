"""Provides the scenarios in which the first worker holds a volume's primary, and the only manager holds a replica."""

from examples.lab.layout import LabError
from tests.harness.lab import call_host_api, service_containers
from tests.harness.write_log import written_lines
from tests.released.corrections.deadlines import happens_within
from tests.released.corrections.silent_nodes import kill_workers
from tests.released.node import Node
from worker.storage.fencing.lease import seconds_since_boot

_FAILOVER_AFTER = 15  # seconds
_READ_ONLY_DELAY = 85  # seconds until a node with a read-only disk is down
_MARGIN = 30  # seconds
_DATABASE = """
services:
  db:
    image: busybox
    restart: always
    init: true
    stop_grace_period: 1s
    command: sh -c 'while :; do echo "$$(cat /proc/uptime) db" >>/data/log; sleep 0.5; done'
    volumes: ["data:/data"]
"""
_READER = """
  dump: {image: busybox, command: "true", volumes: ["data:/data:ro", "dumps:/dumps"]}
"""
_CONSTRAINED_READER = """
services:
  dump:
    image: busybox
    command: "true"
    volumes: ["data:/data:ro"]
    deploy: {placement: {constraints: [node.hostname == worker1]}}
"""
_DEVICE = "/etc/scanner"  # the hosts share /dev


def _deploy_database(node: Node, name: str, further_lines: str = "") -> None:
    manager, *workers = node.lab.hosts
    volumes = (
        f"volumes: {{data: {{x-shoal: {{copies: {len(workers)}, failover_after: {_FAILOVER_AFTER}s}}}}, dumps: {{}}}}"
    )
    others = [manager, *workers[1:]]

    for host in others:
        manager.docker("node", "update", "--availability", "pause", host.name)
    node.run_shell(name, f"cat >compose.yaml <<'END'\n{_DATABASE}{further_lines}{volumes}\nEND\nshoal up -d")
    node.lab.cluster.until_running(f"{name}_db", 1)
    for host in others:
        manager.docker("node", "update", "--availability", "active", host.name)

    def count_replicas() -> int:
        listed = call_host_api(manager, "/shoal/v1/cluster/volumes")
        return sum(bool(copy["Taken"]) for each in listed if each["Name"] == f"{name}_data" for copy in each["Copies"])

    node.lab.cluster.until(lambda: count_replicas() == len(workers), "the replicas are complete", timeout=90)


def _await_failover(node: Node, name: str, delay: float = 0) -> str:
    manager = node.lab.hosts[0]
    timeout = delay + _FAILOVER_AFTER + _MARGIN
    return "failed over" if happens_within(timeout, lambda: service_containers(manager, f"{name}_db")) else "down"


def shut_down_only_manager(node: Node, name: str) -> str:
    manager, worker = node.lab.hosts
    _deploy_database(node, name)

    manager.shut_down()
    fenced_at = seconds_since_boot() + _FAILOVER_AFTER

    def has_written_since() -> bool:
        return any(written_at > fenced_at for written_at, _ in written_lines(worker, f"{name}_data"))

    has_kept_writing = happens_within(_FAILOVER_AFTER + _MARGIN, has_written_since)
    manager.start()
    return "running" if has_kept_writing else "stopped"


def choose_replica_of_dead_workers(node: Node, name: str) -> str:
    manager = node.lab.hosts[0]
    _deploy_database(node, name)

    kill_workers(node)
    try:
        manager.shoal("volume", "choose", f"{name}_data", manager.name)
    except LabError as error:
        return "refused" if "is intact" in str(error) else str(error)
    return _await_failover(node, name)


def kill_primary_with_idle_reader(node: Node, name: str) -> str:
    _deploy_database(node, name, _READER)
    node.run_shell(name, "shoal compose wait dump")

    node.lab.host("worker1").kill()
    return _await_failover(node, name)


def drain_primary_with_idle_reader(node: Node, name: str) -> str:
    _deploy_database(node, name)
    node.run_shell(name, f"echo '{_CONSTRAINED_READER}' >compose.override.yaml; shoal up -d; shoal compose wait dump")

    node.lab.hosts[0].docker("node", "update", "--availability", "drain", "worker1")
    return _await_failover(node, name)


def drain_primary_with_device(node: Node, name: str) -> str:
    manager, worker = node.lab.hosts
    worker.run("mknod", _DEVICE, "c", "1", "3")
    _deploy_database(node, name, f"    devices: [{_DEVICE}]\n")

    def has_moved() -> bool:
        listed = call_host_api(manager, "/shoal/v1/cluster/volumes")
        return any(each["Home"] == manager.name for each in listed)

    manager.docker("node", "update", "--availability", "drain", worker.name)
    return "moved" if happens_within(_MARGIN, has_moved) else "stays"


def make_primary_read_only(node: Node, name: str) -> str:
    _deploy_database(node, name)

    root = "/var/lib/shoal"
    node.lab.host("worker1").run("sh", "-c", f"mount --rbind {root} {root} && mount -o remount,bind,ro {root}")
    return _await_failover(node, name, _READ_ONLY_DELAY)


def schedule_backup_to_directory(node: Node, name: str) -> str:
    """Return whether the primary's node, on which a restore runs, has the volume's scheduled backup."""
    manager, worker = node.lab.hosts
    _deploy_database(node, name)

    manager.shoal("volume", "target", "add", "local", "/var/lib/backups")
    node.run_shell(name, "sed -i 's/copies:/backup: {to: local, every: 6h}, &/' compose.yaml; shoal up -d")

    def is_backed_up() -> bool:
        return any(volume.get("BackedUp") for volume in call_host_api(manager, "/shoal/v1/cluster/volumes"))

    node.lab.cluster.until(is_backed_up, "the volume has a backup", timeout=90)
    return "found" if any((worker.root / "var/lib/backups").glob("snapshots/*")) else "missing"
