"""Provides the scenarios in which the manager is an amd64 machine, and its worker reports arm64."""

from tests.harness.arm_host import pretend_arm64
from tests.harness.lab import service_containers
from tests.released.node import Node

_WRITE_DOCKERFILE = (
    "cp $(command -v busybox) .; "
    """printf '%s\\n' 'FROM scratch' 'COPY busybox /' 'CMD ["/busybox", "sleep", "600"]' >Dockerfile"""
)


def build_for_declared_platform(node: Node, name: str) -> str:
    _deploy(node, name, "{build: ., platform: linux/arm64}")
    return _read_architecture(node, name)


def deploy_after_drain(node: Node, name: str) -> str:
    _deploy(node, name, "{build: ., restart: always, stop_signal: SIGKILL}")
    cluster = node.lab.cluster
    cluster.ask("node", "update", "--availability", "drain", "manager1")
    cluster.until(lambda: all(task.state != "Running" for task in cluster.tasks(f"{name}_web")), "the task has stopped")
    cluster.until(lambda: not service_containers(node.lab.hosts[0], f"{name}_web"), "its container has stopped")
    node.run_shell(name, "shoal up --wait --wait-timeout 20 || true")
    return _read_architecture(node, name)


def _deploy(node: Node, name: str, service: str) -> None:
    _, worker = node.lab.hosts
    pretend_arm64(node.lab, worker, runs_checkout=worker.release is None)
    node.run_shell(
        name,
        f'{_WRITE_DOCKERFILE}; echo "services: {{web: {service}}}" >compose.yaml; shoal up --wait --wait-timeout 60',
    )


def _read_architecture(node: Node, name: str) -> str:
    template = "{{range .Spec.TaskTemplate.Placement.Platforms}}{{.Architecture}}{{end}}"
    return node.run_shell(name, f"shoal service inspect -f '{template}' {name}_web").splitlines()[-1]
