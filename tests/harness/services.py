"""Manages and waits for the services of one daemon through the Docker CLI and docker-py."""

import http.client
import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from tests.harness.daemon import Daemon
from tests.harness.machine import Snapshot, run_in_netns
from tests.harness.wait import until

IMAGE = "busybox:latest"
SLEEP = ("sleep", "100000")
WEB = ("sh", "-c", "mkdir /www; hostname >/www/index.html; exec httpd -f -p 80 -h /www")  # serves its hostname
FAST_RESTART_FLAGS = ("--stop-signal", "KILL", "--restart-delay", "0s")

Task = dict[str, Any]


class Services:
    """Operates on one daemon's services, identified by name."""

    def __init__(self, daemon: Daemon) -> None:
        self.daemon = daemon
        self.api = daemon.client().api

    def close(self) -> None:
        self.api.close()

    def create(self, name: str, *options: str, command: tuple[str, ...] = SLEEP) -> str:
        """Run `docker service create` without waiting and return the service ID."""
        args = ("service", "create", "--detach", "--quiet", "--no-resolve-image", "--name", name, *FAST_RESTART_FLAGS)
        return self.daemon.docker(*args, *options, IMAGE, *command).strip()

    def create_through_api(self, container: dict[str, Any], **more: Any) -> str:
        """Create a service through the API, for fields that Docker clients do not support, and return its ID."""
        template = {
            "ContainerSpec": {"Image": IMAGE, "Command": [*SLEEP], "StopSignal": "SIGKILL", **container},
            "RestartPolicy": {"Condition": "any", "Delay": 0},
            **more.pop("TaskTemplate", {}),
        }
        response = self.api.post(f"{self.api.base_url}/services/create", json={"TaskTemplate": template, **more})
        assert response.status_code == 201, response.text
        return str(response.json()["ID"])

    def update(self, name: str, *options: str) -> None:
        self.daemon.docker("service", "update", "--detach", "--quiet", "--no-resolve-image", *options, name)

    def remove(self, name: str) -> None:
        """Remove the service and wait until its containers are deleted."""
        self.daemon.status(f"/services/{name}", "DELETE")
        until(lambda: not self.containers(name, all=True), f"the containers of {name} are removed")

    @contextmanager
    def service(self, name: str, *options: str, command: tuple[str, ...] = SLEEP) -> Iterator[str]:
        """Create a service for the duration of the block and yield its ID."""
        id = self.create(name, *options, command=command)
        try:
            yield id
        finally:
            self.remove(name)

    def leftovers(self, before: Snapshot) -> list[str]:
        """Return the host changes since `before`, except for the ingress bridge, which persists once created."""
        ingress = self.daemon.call_api("/networks/ingress")["Id"]
        changes = before.differences(self.daemon.snapshot())
        return [line for line in changes if line != f"links: new br-{ingress[:12]}"]

    def remove_all(self) -> None:
        for service in self.api.services():
            self.remove(service["Spec"]["Name"])

    def inspect(self, name: str) -> dict[str, Any]:
        service: dict[str, Any] = self.daemon.call_api(f"/services/{name}")
        return service

    def tasks(self, name: str) -> list[Task]:
        """Return the service's tasks, newest first."""
        tasks: list[Task] = self.daemon.call_api("/tasks", filters={"service": [name]})
        return sorted(tasks, key=lambda task: str(task["CreatedAt"]), reverse=True)

    def running(self, name: str) -> list[Task]:
        return [
            task
            for task in self.tasks(name)
            if task["Status"]["State"] == "running" and task["DesiredState"] == "running"
        ]

    def containers(self, name: str, *, all: bool = False) -> list[dict[str, Any]]:
        label = f"com.docker.swarm.service.name={name}"
        containers: list[dict[str, Any]] = self.daemon.call_api(
            "/containers/json", all=str(int(all)), filters={"label": [label]}
        )
        return containers

    def until_running(
        self, name: str, count: int, which: Callable[[Task], bool] = lambda task: True, *, timeout: float = 60
    ) -> list[Task]:
        """Wait until exactly `count` tasks should be running and all of them run and satisfy `which`. Return those tasks."""

        def converged_tasks() -> list[Task] | None:
            desired = [task for task in self.tasks(name) if task["DesiredState"] == "running"]
            running = [task for task in desired if task["Status"]["State"] == "running" and which(task)]
            return running if len(running) == len(desired) == count else None

        try:
            return until(converged_tasks, f"{count} tasks of {name} are running", timeout=timeout) or []
        except AssertionError as error:
            task_table = self.daemon.docker("service", "ps", "--no-trunc", name, check=False)
            raise AssertionError(f"{error}\n{task_table}\n{self.daemon.tail()}") from None

    def until_update(self, name: str, state: str, *, timeout: float = 60) -> dict[str, Any]:
        """Wait until the service's update reaches `state` and return its UpdateStatus."""

        def reached() -> dict[str, Any] | None:
            status: dict[str, Any] = self.inspect(name).get("UpdateStatus") or {}
            return status if status.get("State") == state else None

        return until(reached, f"the update of {name} is {state}", timeout=timeout) or {}

    def environment(self, task: Task) -> list[str]:
        env: list[str] = task["Spec"]["ContainerSpec"].get("Env", [])
        return env

    def exec(self, task: Task, *command: str) -> str:
        """Run a command in the task's container and return its output."""
        return self.daemon.docker("exec", task["Status"]["ContainerStatus"]["ContainerID"], *command)

    @contextmanager
    def client(self, *arguments: str) -> Iterator[Callable[[], str]]:
        """Run the Docker CLI for the duration of the block. Yield a function that returns its output so far."""
        with tempfile.NamedTemporaryFile("w+") as output:
            process = subprocess.Popen(["docker", "-H", self.daemon.url, *arguments], stdout=output)
            try:
                yield Path(output.name).read_text
            finally:
                process.kill()
                process.wait()

    def resolve(self, task: Task, name: str) -> set[str]:
        """Resolve a name to IPv4 addresses inside the task. This uses nslookup, the only static busybox applet that can resolve names."""
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        response = self.daemon.docker("exec", container, "nslookup", "-type=a", name, check=False).partition("Name:")[2]
        return set(re.findall(r"Address[^:]*: *(\d+\.\d+\.\d+\.\d+)", response))

    def fetch(self, port: int, host: str = "127.0.0.1") -> str:
        """GET / from the daemon's namespace. Return "" if the request fails."""
        return run_in_netns(Path("/run/netns", self.daemon.netns), lambda: fetch_index_page(host, port))


def fetch_index_page(host: str, port: int) -> str:
    with closing(http.client.HTTPConnection(host, port, timeout=3)) as connection:
        try:
            connection.request("GET", "/")
            return connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException):
            return ""
