"""Reaches a manager as a user of each role: with the CLI, through `shoal dashboard`, and through the manager's own dashboard."""

import http.client
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from common.net.tls_trust import create_tls_client_context
from tests.harness import warm
from tests.harness.daemon import REPO, Daemon
from tests.harness.machine import run_in_netns


class DashboardSession(NamedTuple):
    origin: str
    token: str

    @property
    def headers(self) -> dict[str, str]:
        """The headers that a browser sends for the dashboard's own page."""
        return {"Authorization": f"Bearer {self.token}", "Origin": self.origin, "Sec-Fetch-Site": "same-origin"}


class Team:
    """Runs clients in `directory`, in the network outside the node. Each user is named after their role."""

    def __init__(self, node: Daemon, directory: Path) -> None:
        self.directory = directory
        self.netns = Path("/run/netns", node.outside)
        self.manager_origin = f"https://{node.address}:2376"
        self.tokens: dict[str, str] = {}
        self._node = node

        roots = node.call_api("/swarm")["TLSInfo"]["TrustRoot"]
        (directory / "ca.pem").write_text(roots)
        self._tls = create_tls_client_context(directory / "ca.pem")

    def add_user(self, role: str, *stacks: str) -> None:
        user = {"Name": role, "Role": role, "Stacks": stacks}
        self.tokens[role] = self._node.call_api("/shoal/v1/cluster/users", "POST", body=user)["Token"]

    def run_command(self, role: str, command: str) -> tuple[int, str]:
        """Return the exit code and the output."""
        with self._start_command(role, command) as process:
            output, _ = process.communicate(timeout=120)
        return process.returncode, output

    @contextmanager
    def _start_command(self, role: str, command: str) -> Iterator[subprocess.Popen[str]]:
        client = (sys.executable, "-m", "shoal", "-H", f"tcp://{self._node.address}:2376")
        env = {
            "PATH": os.environ["PATH"],
            "PYTHONPATH": str(REPO),
            "PYTHONUNBUFFERED": "1",
            "HOME": str(self.directory),
            "SHOAL_CERT_PATH": str(self.directory),
            "SHOAL_TOKEN": self.tokens[role],
        }
        with warm.Popen(
            ["nsenter", f"--net={self.netns}", "--", *client, *command.split()],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd=self.directory,
            env=env,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def send(self, origin: str, method: str, path: str, body: object, headers: dict[str, str]) -> tuple[int, str]:
        """Return the status and the body of the response."""
        host = urlsplit(origin).netloc
        if origin == self.manager_origin:
            connection = http.client.HTTPSConnection(host, context=self._tls, timeout=120)
        else:
            connection = http.client.HTTPConnection(host, timeout=120)

        with closing(connection):
            run_in_netns(self.netns, connection.connect)
            content = None if body is None else json.dumps(body)
            connection.request(method, path, content, {"Content-Type": "application/json", **headers})
            response = connection.getresponse()
            return response.status, response.read().decode()

    def sign_in_to_manager(self, role: str) -> DashboardSession:
        return self._sign_in(self.manager_origin, None, {"Authorization": f"Bearer {self.tokens[role]}"})

    @contextmanager
    def run_local_dashboard(self, role: str) -> Iterator[DashboardSession]:
        with self._start_command(role, "dashboard --no-browser") as process:
            url = next(line.strip() for line in process.stdout if "ticket=" in line)
            yield self._sign_in(f"http://{urlsplit(url).netloc}", {"ticket": url.partition("ticket=")[2]}, {})

    def _sign_in(self, origin: str, body: object, headers: dict[str, str]) -> DashboardSession:
        status, text = self.send(origin, "POST", "/dashboard/session", body, headers)
        assert status == 200, text
        return DashboardSession(origin, json.loads(text)["token"])
