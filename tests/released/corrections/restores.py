"""Provides the scenarios of a restore on a nearly full disk, and of backups that stay behind in a node's directory."""

from tests.released.node import Node

_SERVICES = "services: {db: {image: nginx, pull_policy: never, volumes: ['data:/data']}}"
_DEPLOY = f'printf "%s\\n" "{_SERVICES}" "volumes: {{data: {{x-shoal: {{copies: 0}}}}}}" >compose.yaml; shoal up --wait'
_ADD_TARGET = "shoal volume target add local /var/lib/backups"


def restore_into_reserve(node: Node, name: str) -> str:
    write = "shoal exec db dd if=/dev/urandom of=/data/rows bs=1M count=20"
    node.run_shell(name, f"{_DEPLOY}; {_ADD_TARGET}; {write}; shoal volume backup {name}_data --to local")
    node.lab.hosts[0].fill(leave=22 << 20)

    output = node.run_shell(name, f"shoal volume restore {name}_data --from local --to old 2>&1 || true")
    if "Restored volume old" in output:
        return "filled"
    return "stopped" if "free for applications" in output else output


def list_backups_after_move(node: Node, name: str) -> str:
    manager, worker = node.lab.hosts
    volume = f"{name}_data"
    node.run_shell(name, f"shoal node update --availability pause {manager.name}; {_DEPLOY}; {_ADD_TARGET}")
    node.run_shell(name, f"shoal volume backup {volume} --to local")
    node.run_shell(
        name, f"shoal node update --availability active {manager.name}; shoal volume move {volume} {manager.name}"
    )

    output = node.run_shell(name, f"shoal volume snapshots local {volume} || true")
    return "listed" if worker.name in output else "missing"
