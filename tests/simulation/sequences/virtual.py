"""Runs the real CLI, manager API, planner and control loops in one process, by giving the CLI a virtual clock and transport."""

import io
import os
import re
from base64 import urlsafe_b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import chdir, closing, contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import msgspec

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.api.connection import DaemonConnection
from cli.main import run_command_line
from cli.stack.checkout.repository import identify_project
from common.auth.caller import CALLER_HEADER, DAEMON, FORWARDED_HEADER, Caller
from common.model import Service
from common.protocol import references
from common.service_selection import derive_project_id
from common.text.git_addresses import normalize_remote
from tests.harness.store_invariants import find_invariant_violations
from tests.simulation.sequences.daemon import SimulatedDaemon
from tests.simulation.sequences.desired_state import DesiredState, StateChange
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import STACKS, Container
from tests.simulation.sequences.repositories import VirtualRepositories, repository_url
from tests.simulation.sequences.target import COMMAND_TIMEOUT, DURING_BUILD, Disturbance, Outage, Result
from tests.simulation.sequences.world import NODES, World

ENDPOINT = Endpoint("unix:///simulated", path="/simulated")
MAX_OVERSLEEP = 8.0  # seconds; a slow client polls less often, which saves most of a run's time
_BUILD_OR_COMMIT = re.compile(rb"POST (/build\b|/shoal/v1/cluster/stacks/[^/?]+ )")


class _Killed(BaseException):
    """Ends a command with the exit code in its argument."""


class CommandClock:
    """Advances the world while a command sleeps, and disturbs the command on time."""

    def __init__(self, world: World, wait: Callable[[float], None], disturbance: Disturbance | None) -> None:
        self._wait = wait
        self._world = world
        self._started_at = self.monotonic()
        self.disturbance = disturbance

    def monotonic(self) -> float:
        return self._world.now.timestamp()

    def sleep(self, seconds: float) -> None:
        elapsed = self.monotonic() - self._started_at
        if elapsed > COMMAND_TIMEOUT:
            raise _Killed(None)
        if seconds:
            seconds += self._world.random.uniform(0, MAX_OVERSLEEP)
        if self.disturbance is None or elapsed + seconds < self.disturbance.after:
            self._wait(seconds)
            return

        after, action = self.disturbance
        self.disturbance = None
        self._wait(after - elapsed)
        if action == "INT":
            raise KeyboardInterrupt
        if action == "KILL":
            raise _Killed(-9)
        action()

    def observe(self, request: bytes) -> None:
        if self.disturbance and self.disturbance.after == DURING_BUILD and _BUILD_OR_COMMIT.match(request):
            action = self.disturbance.action
            self.disturbance = None
            action()


class _Socket:
    """Carries one request. The watch stream always reports a change, so that the client polls after each sleep."""

    def __init__(self, respond: Callable[[bytes], bytes]) -> None:
        self._respond = respond
        self._request = b""
        self._response: io.BytesIO | None = None

    def sendall(self, data: bytes) -> None:
        self._request += data

    def recv(self, size: int) -> bytes:
        if self._request.startswith(b"GET /shoal/v1/cluster/watch"):
            return b"HTTP/1.1 200 OK\r\n\r\n"
        if self._response is None:
            response = self._respond(self._request)
            require(not response.startswith(b"HTTP/1.1 500"), "no-traceback", response)
            self._response = io.BytesIO(response)
        return self._response.read(size)

    def settimeout(self, seconds: float) -> None:
        pass

    def close(self) -> None:
        pass


def _forward_as(caller: Caller, request: bytes) -> bytes:
    """Add the headers with which the daemon forwards an authenticated user's request."""
    identity = urlsafe_b64encode(msgspec.json.encode(caller)).decode()
    headers = f"\r\n{CALLER_HEADER}: {identity}\r\n{FORWARDED_HEADER}: 1.47\r\n"
    return request.replace(b"\r\n", headers.encode(), 1)


class _RequestRecorder:
    """Records the state around one command's requests. No control loop runs during a request, so each difference is its own."""

    def __init__(self, world: World, daemon: SimulatedDaemon, clock: CommandClock, caller: Caller) -> None:
        self._caller = caller
        self._world = world
        self._daemon = daemon
        self._clock = clock
        self.changes: list[StateChange] = []

    def connect(self, endpoint: Endpoint, timeout: float | None) -> DaemonConnection:
        return DaemonConnection(_Socket(self._respond), endpoint)

    def _respond(self, request: bytes) -> bytes:
        if self._caller != DAEMON:
            request = _forward_as(self._caller, request)
        if request.startswith(b"GET"):
            return self._daemon.respond(request)
        self._clock.observe(request)
        before = DesiredState(self._world.view)
        response = self._daemon.respond(request)
        self.changes.append(StateChange(before, DesiredState(self._world.view), is_request=True))
        return response


class VirtualCluster:
    def __init__(self, world: World, daemon: SimulatedDaemon) -> None:
        self._world = world
        self._daemon = daemon
        self.docker = daemon.docker
        self.nodes = [*NODES]
        self.cloned_stacks: set[str] = set()  # whose checkouts count as clones of their repositories
        self._state_changes: list[StateChange] = []
        self._responses: dict[str, Any] = {}
        self._responses_at = world.now
        self._repositories = VirtualRepositories(world, self._connect_as)

    @property
    def world(self) -> World:
        return self._world

    @property
    def daemon(self) -> SimulatedDaemon:
        return self._daemon

    def _connect(self, endpoint: Endpoint, timeout: float | None) -> DaemonConnection:
        return DaemonConnection(_Socket(self._daemon.respond), endpoint)

    def _connect_as(self, caller: Caller) -> DaemonClient:
        def respond(request: bytes) -> bytes:
            return self._daemon.respond(request if caller == DAEMON else _forward_as(caller, request))

        return DaemonClient(ENDPOINT, connect=lambda endpoint, _: DaemonConnection(_Socket(respond), endpoint))

    def now(self) -> float:
        return self._world.now.timestamp()

    def wait(self, seconds: float) -> None:
        self._repositories.advance()
        while seconds > 1 and self.docker.advance():
            self._world.run(1)
            seconds -= 1
        self._world.run(seconds)

    def run_command(
        self, directory: Path, arguments: Sequence[str], disturbance: Disturbance | None, caller: Caller = DAEMON
    ) -> Result:
        clock = CommandClock(self._world, self.wait, disturbance)
        before = DesiredState(self._world.view)
        result, changes = self._execute(directory, arguments, clock, caller)

        self.wait(0.2)  # until the next command has started
        if clock.disturbance and callable(clock.disturbance.action):
            clock.disturbance.action()
        violations = find_invariant_violations(self._world.view)
        require(not violations, "store-is-consistent", violations)
        self._state_changes = [*changes, StateChange(before, DesiredState(self._world.view), is_request=False)]
        return result

    def _execute(
        self, directory: Path, arguments: Sequence[str], clock: CommandClock, caller: Caller
    ) -> tuple[Result, list[StateChange]]:
        """Return the command's result, and the state around each of its requests."""
        recorder = _RequestRecorder(self._world, self._daemon, clock, caller)
        client = DaemonClient(ENDPOINT, connect=recorder.connect, clock=clock)
        output = io.StringIO()
        identify = patch("cli.stack.checkout.command_files.identify_project", self._identify_project)
        with chdir(directory), redirect_stdout(output), redirect_stderr(output), identify:
            try:
                code = run_command_line([*arguments], client)
            except _Killed as killed:
                (code,) = killed.args
        return Result(code, output.getvalue()), recorder.changes

    def _identify_project(self, directory: str, file_names: list[str]) -> dict[str, str]:
        identity = identify_project(directory, file_names)
        text = "".join(Path(directory, name).read_text() for name in file_names[:1] if self.cloned_stacks)
        stack = next((each for each in self.cloned_stacks if f'"name": "{each}"' in text), "")
        if not stack:
            return identity
        repository = normalize_remote(repository_url(stack))
        return identity | {"Repository": repository, "Path": ".", "ID": derive_project_id(repository, ".", file_names)}

    def take_state_changes(self) -> list[StateChange]:
        changes = self._state_changes
        self._state_changes = []
        return changes

    def get(self, path: str) -> Any:
        """Reuse a response until time passes, which it does with every commit. The caller must not change it."""
        if self._responses_at != self._world.now:
            self._responses_at = self._world.now
            self._responses.clear()
        if path not in self._responses:
            self._responses[path] = self._fetch(path)
        return self._responses[path]

    def _fetch(self, path: str) -> Any:
        """Bypass the CLI's client, which the checks do not test."""
        head, _, body = self._daemon.respond(f"GET {path} HTTP/1.0\r\nHost: shoal\r\n\r\n".encode()).partition(
            b"\r\n\r\n"
        )
        status = int(head.split()[1])
        require(status in (200, 404), "api-responds", body)
        return msgspec.json.decode(body) if status == 200 else None

    def post(self, path: str, body: Any) -> Any:
        return DaemonClient(ENDPOINT, connect=self._connect).post(path, body)

    def find_prunable_volumes(self, names: set[str]) -> set[str]:
        """Send the query that a node sends before it prunes volumes."""
        query = {"kind": "volume", "candidates": [{"name": name} for name in sorted(names)]}
        return names.difference(self.post(references.PATH, query))

    def containers(self, stack: str) -> list[Container]:
        running = map(self._world.container, self._world.running_tasks.values())
        return [container for container in running if container.stack == stack]

    def take_started(self, stack: str) -> list[Container]:
        started = self._world.started
        self._world.started = [container for container in started if container.stack != stack]
        return [container for container in started if container.stack == stack]

    def responds(self, address: str) -> bool:
        tasks = (task for stack in STACKS for task in self._world.find_entry_tasks(stack))
        for service in filter(None, (self._world.view.get(Service, task.service_id) for task in tasks)):
            ports = (str(port.published_port) for port in service.endpoint.ports)
            if address in (*ports, *(route.host for route in service.spec.web)):
                return True
        return False

    def take_outages(self) -> dict[str, Outage]:
        return self._world.take_outages()

    def insert_row(self, stack: str, row: str) -> tuple[str, set[str]] | None:
        for task in self._world.find_running(stack, "db"):
            if task.status.healthy:
                return self._world.volume_of(task).name, set(self._world.insert_row(task, row))
        return None

    def read_project_file(self, stack: str) -> str | None:
        return self._world.project_files.get(stack)

    def push(self, stack: str, files: dict[str, str]) -> str:
        return self._repositories.push(stack, files)

    def crash(self, stack: str, role: str) -> None:
        self._world.kill(*self._world.find_running(stack, role)[:1])

    def kill_leader(self) -> None:
        self._repositories.term += 1
        self._world.change_leader()

    def reboot(self, node: str, seconds: float) -> None:
        self._world.reboot(node, seconds)

    def shut_down(self, node: str, seconds: float) -> None:
        self._world.shut_down(node, seconds)


@contextmanager
def virtual_cluster(kind: type[VirtualCluster] = VirtualCluster) -> Iterator[VirtualCluster]:
    """Create a cluster that depends on nothing of this machine: its IDs, its open ports or its user's settings."""
    ids = Random(0)
    with (
        patch("common.ids.secrets", SimpleNamespace(token_bytes=ids.randbytes, choice=ids.choice)),
        patch("manager.api.networks.ports.listening_tcp_ports", lambda *_: []),
        patch.dict(os.environ, SHOAL_HOST=ENDPOINT.url, SHOAL_CONFIG="config", DOCKER_CONFIG="config", clear=True),
    ):
        world = World()
        with closing(SimulatedDaemon(world)) as daemon:
            yield kind(world, daemon)
