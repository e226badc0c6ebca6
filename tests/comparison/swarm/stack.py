"""Renders a project as a stack file."""

import json
from typing import Any

from tests.comparison.project import CONFIG_PATH, Project, Service
from tests.comparison.swarm.registry import expand_image

STACK_FILE = "stack.yaml"
RESTART_DELAY = "1s"


class Stack(Project):
    """Every service gets the files `config` and `secret` as such, if they exist. Their names change with their content."""

    def __init__(self, prefix: str, name: str) -> None:
        super().__init__(prefix, name)
        self.services = {"web": Service("private:prod"), "db": Service("public:prod")}
        self.files = {}

    def edit_replicas(self, name: str, count: str) -> None:
        self._find(name).replicas = int(count)

    def render(self) -> dict[str, str]:
        document = {
            "version": "3.8",
            "services": {name: self._render_service(name, service) for name, service in self.services.items()},
            "volumes": self._render_volumes(self.volumes),
            "networks": {"host": {"external": True}},
        }
        for kind, content in self.files.items():
            document[f"{kind}s"] = {f"{kind}{content}": {"file": kind}}
        return {**self.files, STACK_FILE: json.dumps(document, indent=2)}

    def _render_service(self, name: str, service: Service) -> dict[str, Any]:
        rendered = {
            "image": expand_image(service.image, f"{self.name}_{name}"),
            "environment": {"VALUE": service.value},
            "volumes": service.render()["volumes"],
            "networks": ["host"],
            "deploy": {
                "replicas": service.replicas,
                "restart_policy": {"delay": RESTART_DELAY},
                "update_config": {"parallelism": 0},
                "rollback_config": {"parallelism": 0},
            },
        }
        for kind, content in self.files.items():
            rendered[f"{kind}s"] = [{"source": f"{kind}{content}", "target": f"{CONFIG_PATH}/{kind}"}]
        return rendered
