"""Extends a project with a built service, `app`, a service that exits, `job`, and a migration that `worker` requires."""

import json

from tests.comparison.project import Project, Service

REGISTRY_PORT = 5001
TAG = "dev"
JOB_DURATION = 4  # seconds in which `up` must attach to the other services
JOB_LINES = 500
_DOCKERFILE = """FROM localhost/plain
ARG VERSION=default
LABEL version={source}-$VERSION
RUN echo {source}-$VERSION > /image && echo output of $(echo build)
"""


class ScriptProject(Project):
    def __init__(self, prefix: str, name: str) -> None:
        super().__init__(prefix, name)
        self.built_image = f"127.0.0.1:{REGISTRY_PORT}/{self.name}:{TAG}"
        self._job_code = "0"
        self._migration_code = "0"
        self._network_label = ""

    def edit_source(self, source: str) -> None:
        self.services.setdefault("app", Service("plain"))
        self.files["app/Dockerfile"] = _DOCKERFILE.format(source=source)

    def edit_job(self, code: str) -> None:
        self.services.setdefault("job", Service("plain", profile="test"))
        self._job_code = code

    def edit_migration(self, code: str) -> None:
        for name in ("migrate", "worker"):
            self.services.setdefault(name, Service("plain", profile="migration"))
        self._migration_code = code

    def edit_network_label(self, value: str) -> None:
        self._network_label = value

    def _render_file(self, services: dict[str, Service], volumes: set[str], secret_file: str) -> str:
        document = json.loads(super()._render_file(services, volumes, secret_file))
        rendered = document["services"]
        if self._network_label:
            document["networks"]["default"]["labels"] = {"version": self._network_label}

        if "app" in rendered:
            build = {"context": "app", "network": "none"}
            rendered["app"] |= {"image": self.built_image, "build": build, "pull_policy": "missing"}

        if "migrate" in rendered:
            rendered["migrate"]["command"] = ["sh", "-c", f"exit {self._migration_code}"]
            rendered["worker"]["depends_on"] = {"migrate": {"condition": "service_completed_successfully"}}

        if "job" in rendered:
            script = f"sleep {JOB_DURATION}; seq {JOB_LINES}; echo output of job; exit {self._job_code}"
            rendered["job"] |= {"command": ["sh", "-c", script], "depends_on": ["db", "web"]}
            for name in ("db", "web"):
                rendered[name]["command"] = ["sh", "-c", f"while echo output of {name}; do sleep 1; done"]
        return json.dumps(document, indent=2)
