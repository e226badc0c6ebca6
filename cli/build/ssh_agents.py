"""Forwards SSH agents for RUN --mount=type=ssh, so that a build can use keys without receiving them.

If the user gives key files instead of an agent socket, a temporary agent is started. The daemon cannot connect to a client, so the
client keeps one idle connection open per agent. When the build uses that connection, the client opens another.
"""

from __future__ import annotations

import os
import socket
import subprocess
import threading
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from cli.api.client import DaemonClient
from cli.api.connect import connect_unix_socket
from cli.api.connection import DaemonConnection
from cli.api.errors import CliError

_AGENT_PATH = "/shoal/v1/build/agent"
# The agent is killed when `cat` sees our end of the pipe close, which also happens if this process is killed.
_ADD_KEYS_SCRIPT = 'ssh-add -q -- "$@" </dev/null && echo && cat; ssh-agent -k >/dev/null'
SshAgent = tuple[str, tuple[str, ...]]  # ID, and the paths of the socket or keys


def parse_ssh_agent(text: str) -> SshAgent:
    """Parse "default", "id=/path/to/socket" or "id=key,key". Raises ValueError."""
    id, _, paths = text.partition("=")
    if not id:
        raise ValueError(f"invalid SSH agent {text!r}: expected default, or ID=PATH with the path of a socket or key")
    return id, tuple(path for path in paths.split(",") if path)


@contextmanager
def forward_ssh_agents(client: DaemonClient, build_id: str, agents: Iterable[SshAgent]) -> Iterator[None]:
    """Forward the agents to a build for the duration of the block. Raises CliError."""
    with ExitStack() as stack:
        for id, paths in agents:
            forwarder = _AgentForwarder(client, {"build": build_id, "id": id}, _agent_socket_path(id, paths, stack))
            stack.callback(forwarder.close)
            forwarder.open()
        yield


def _agent_socket_path(id: str, paths: tuple[str, ...], stack: ExitStack) -> str:
    """Return the path of the agent's socket, starting an agent if `paths` are key files."""
    if not hasattr(socket, "AF_UNIX"):
        raise CliError(f"cannot forward SSH agent {id} from Windows: run the build in WSL")
    if not paths:
        if not (path := os.environ.get("SSH_AUTH_SOCK")):
            raise CliError(f"no SSH agent for {id}: start one and set SSH_AUTH_SOCK, or specify a key with {id}=PATH")
        return path
    if len(paths) == 1 and Path(paths[0]).is_socket():
        return paths[0]
    return stack.enter_context(_temporary_agent(paths))


@contextmanager
def _temporary_agent(keys: tuple[str, ...]) -> Iterator[str]:
    """Run a temporary agent that holds `keys`, and yield its socket path. Raises CliError."""
    with TemporaryDirectory(prefix="shoal-agent-") as directory:
        path = f"{directory}/agent"
        command = ["ssh-agent", "-a", path, "sh", "-c", _ADD_KEYS_SCRIPT, "sh", *keys]
        env = {**os.environ, "SSH_ASKPASS_REQUIRE": "never"}
        try:
            process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                env=env,
                start_new_session=True,
            )
        except FileNotFoundError:
            raise CliError("ssh-agent is required to use SSH keys in a build: install openssh-client") from None
        with process:
            assert process.stdin is not None
            assert process.stdout is not None
            assert process.stderr is not None
            if not process.stdout.readline():
                stderr = process.stderr.read().decode(errors="replace").strip()
                raise CliError(f"cannot load SSH key {', '.join(keys)}: {stderr}")
            try:
                yield path
            finally:
                process.stdin.close()


class _AgentForwarder:
    """Relays a build's connections to one SSH agent."""

    def __init__(self, client: DaemonClient, query: dict[str, str], path: str) -> None:
        self._client, self._query, self._path = client, query, path
        self._connections: set[DaemonConnection] = set()
        self._lock = threading.Lock()
        self._closed = False

    def open(self) -> None:
        threading.Thread(target=self._serve_connection, daemon=True).start()

    def close(self) -> None:
        with self._lock:
            self._closed = True
            for connection in self._connections:
                with suppress(OSError):
                    connection.sock.shutdown(socket.SHUT_RDWR)

    def _serve_connection(self) -> None:
        with suppress(CliError, OSError), self._client.hijack(_AGENT_PATH, **self._query) as connection:
            with self._lock:
                if self._closed:
                    return
                self._connections.add(connection)
            try:
                if data := connection.read_some():
                    self.open()
                    self._relay(connection, data)
            finally:
                with self._lock:
                    self._connections.discard(connection)

    def _relay(self, connection: DaemonConnection, data: bytes) -> None:
        with closing(connect_unix_socket(self._path)) as agent:
            responder = threading.Thread(target=_relay_responses, args=(agent, connection), daemon=True)
            responder.start()
            while data:
                agent.sendall(data)
                data = connection.read_some()
            agent.shutdown(socket.SHUT_WR)
            responder.join()


def _relay_responses(agent: socket.SocketType, connection: DaemonConnection) -> None:
    with suppress(CliError, OSError):
        while data := agent.recv(1 << 16):
            connection.send(data)
        connection.sock.shutdown(socket.SHUT_RDWR)
