"""Writes good and bad releases of a small web project, and reads what it serves and what its history says."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

from examples.lab.host import Host
from tests.harness.lab import call_host_api
from tests.harness.release import PREVIOUS_RELEASE, install_release
from tests.harness.wait import until
from tests.projects.project import Project, Target, wait_for_page

_BUSYBOX = {"image": "busybox", "pull_policy": "never", "stop_signal": "SIGKILL"}


class Site:
    """A stack whose service `web` serves a project file on `port`. The clients share one checkout, which `host` cannot see."""

    def __init__(self, host: Host, name: str, port: int, home: Path) -> None:
        self.new_client = Project(Target([host], is_local=False), name, home / name, home)
        self.old_client = replace(self.new_client, client_source=install_release(PREVIOUS_RELEASE) / "source")
        self._host = host
        self._name = name
        self._port = port

    def write_release(
        self, page: str, *, script: str = "exec httpd -f -h /www", migration: str = "", **options: Any
    ) -> None:
        """Write the checkout. `script` and `options` apply to `web`, which waits for the command `migration`."""
        web = {
            **_BUSYBOX,
            "command": ["sh", "-c", script],
            "ports": [f"{self._port}:80"],
            "volumes": ["./www:/www:ro"],
            **options,
        }
        services = {"web": web}
        if migration:
            services["migrate"] = {**_BUSYBOX, "command": migration}
            web["depends_on"] = {"migrate": {"condition": "service_completed_successfully"}}
        self.new_client.write({"compose.yaml": json.dumps({"services": services}), "www/index.html": page})

    def fetch_page(self) -> str:
        return wait_for_page(self._host, f"http://{self._host.ip}:{self._port}/")

    def list_revisions(self) -> list[dict[str, Any]]:
        revisions = call_host_api(self._host, f"/shoal/v1/cluster/stacks/{self._name}")["Revisions"]
        return sorted(revisions, key=lambda revision: revision["Number"])

    def wait_for_history(self, *statuses: str) -> None:
        until(
            lambda: tuple(revision["Status"] for revision in self.list_revisions()) == statuses,
            f"the revisions of {self._name} are {statuses}",
            every=0.2,
        )

    def wait_for_update(self, state: str) -> None:
        until(
            lambda: (
                call_host_api(self._host, f"/services/{self._name}_web").get("UpdateStatus", {}).get("State") == state
            ),
            f"the update of {self._name}_web is {state}",
            every=0.2,
        )
