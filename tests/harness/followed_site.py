"""Provides a site that a lab's cluster builds from a followed repository."""

import json
from contextlib import suppress
from typing import Any

from examples.lab.layout import LabError
from tests.harness.git_server import GitServer
from tests.harness.lab import ClusterLab, call_host_api

DOCKERFILE = "FROM busybox\nCOPY index.html build.sh /www/\nARG TOKEN\nARG SHOAL_COMMIT\nRUN sh /www/build.sh\n"
TIMEOUT = 180  # seconds


class FollowedSite:
    """Serves index.html from an image whose build runs build.sh. Commands go to a manager that is not the leader, if there is one."""

    def __init__(self, lab: ClusterLab, server: GitServer, name: str, port: int) -> None:
        self._lab = lab
        self._port = port
        self.name = name
        self.repository = server.repository(name)
        leader = lab.cluster.leader()
        self.host = next((host for host in lab.managers if host is not leader), leader)

    def push(self, page: str, script: str = "", **settings: Any) -> str:
        web = {"build": ".", "command": "httpd -f -p 80 -h /www", "stop_signal": "SIGKILL", "restart": "always"}
        compose = {"services": {"web": {**web, "ports": [f"{self._port}:80"], **settings}}}
        files = {"compose.yaml": json.dumps(compose), "Dockerfile": DOCKERFILE, "index.html": page, "build.sh": script}
        return self.repository.push(files, f"Show {page}")

    def follow(self, *flags: str) -> None:
        self.host.shoal("stack", "follow", "--every", "1h", *flags, self.repository.url)

    def sync(self, *flags: str) -> None:
        self.host.shoal("stack", "sync", *flags, self.name, timeout=TIMEOUT)

    def get(self, path: str = "") -> Any:
        return call_host_api(self.host, f"/shoal/v1/cluster/stacks/{self.name}{path}")

    def builds(self) -> list[dict[str, Any]]:
        return self.get("/builds")["Builds"]

    def log(self) -> str:
        return "".join(self.get(f"/builds/{build['Number']}")["Log"] for build in self.builds()[-1:])

    def page(self) -> str:
        with suppress(LabError):
            return self._lab.outside("curl", "-sfm5", "--noproxy", "*", f"http://{self.host.ip}:{self._port}/")
        return ""

    def until(self, condition, what: str) -> None:
        self._lab.cluster.until(condition, what, timeout=TIMEOUT)

    def until_logged(self, text: str) -> None:
        self.until(lambda: text in self.log(), f"the build has logged {text}")

    def until_served(self, page: str) -> None:
        self.until(lambda: self.page() == page, f"{page} is served")
