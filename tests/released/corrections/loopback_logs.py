"""Provides the scenario in which a stack sends its logs to one of its own loopback ports."""

from tests.harness.lab import service_containers
from tests.released.node import Node

_IDLE = "image: nginx, pull_policy: never"
_LOGGING = "logging: {driver: syslog, options: {syslog-address: 'udp://127.0.0.1:1514'}}"
_ON_MANAGER = "deploy: {placement: {constraints: [node.role==manager]}}"
_SERVER = f"{{{_IDLE}, ports: ['127.0.0.1:1514:514/udp'], {_ON_MANAGER}}}"
_SENDER = f"{{{_IDLE}, depends_on: [log], {_LOGGING}}}"


def deploy_log_senders(node: Node, name: str) -> str:
    _, worker = node.lab.hosts
    services = f"log: {_SERVER}, web: {_SENDER}, api: {_SENDER}"
    node.run_shell(name, f'echo "services: {{{services}}}" >compose.yaml; shoal up --wait')
    is_apart = any(service_containers(worker, f"{name}_{sender}") for sender in ("web", "api"))
    return "apart" if is_apart else "together"
