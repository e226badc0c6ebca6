"""Provides the scenario in which only one of two nodes has a service's files."""

from tests.harness.lab import service_containers
from tests.released.node import Node

_SERVICE = "{image: nginx, pull_policy: never, volumes: ['/etc/site:/www:ro'], deploy: {replicas: 2}}"


def deploy_site_of_one_node(node: Node, name: str) -> str:
    manager, worker = node.lab.hosts
    manager.run("sh", "-c", "mkdir /etc/site; echo hello >/etc/site/index.html")
    node.run_shell(name, f'echo "services: {{web: {_SERVICE}}}" >compose.yaml; shoal up --wait')
    return "empty" if service_containers(worker, f"{name}_web") else "files"
