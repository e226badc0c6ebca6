"""Implements `shoal port-forward`."""

from __future__ import annotations

import select
import socket
import threading
from contextlib import ExitStack, suppress
from typing import NamedTuple

import click

from cli.api.client import DaemonClient
from cli.api.connection import DaemonConnection
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.usage import as_usage_error
from cli.names.arguments import name_argument
from cli.names.containers import resolve_container_id
from cli.session import CliSession
from cli.terminal.pump import AttachStreamPump
from common.reasons import ErrorCode
from common.text.addresses import bracket_ipv6

MAX_PORT = 65535
_INTERRUPT_CHECK_INTERVAL = 0.5  # seconds; on Windows, Ctrl-C does not interrupt select


class PortMapping(NamedTuple):
    local: int  # 0 selects a free port
    remote: int


def parse_port_mapping(text: str) -> PortMapping:
    """Parse PORT, LOCAL:PORT or :PORT. Raises ValueError."""
    local, colon, remote = text.rpartition(":")
    numbers = ((local or "0") if colon else remote, remote)
    if not all(number.isdecimal() and int(number) <= MAX_PORT for number in numbers) or not int(remote):
        raise ValueError(f"invalid port {text!r}: expected PORT or LOCAL:PORT, with TCP ports from 1 to {MAX_PORT}")
    return PortMapping(*map(int, numbers))


@click.command(
    cls=ShoalCommand,
    usage="SERVICE|CONTAINER [LOCAL:]PORT...",
    examples=[
        "shoal port-forward db 5432",
        "shoal port-forward shop_db 15432:5432",
        "shoal port-forward shop_web.2 :8000",
    ],
)
@click.option("--address", default="127.0.0.1", help="Local address to listen on (default 127.0.0.1)")
@name_argument("SERVICE|CONTAINER")
@click.argument("ports", nargs=-1, required=True, metavar="[LOCAL:]PORT...")
@click.pass_obj
def port_forward(session: CliSession, address: str, name: str, ports: tuple[str, ...]) -> None:
    """Runs until Ctrl-C. The ports do not have to be published. Use :PORT to select a free local port."""
    with as_usage_error():
        mappings = [*map(parse_port_mapping, ports)]
    forwarder = PortForwarder(session.client, name)
    forwarder.check_permission()
    with ExitStack() as stack:
        listeners = {stack.enter_context(_listen(address, local)): remote for local, remote in mappings}
        for listener, remote in listeners.items():
            host = bracket_ipv6(address)
            echo(f"Forwarding {host}:{listener.getsockname()[1]} to {name}:{remote}")
        while True:
            for listener in select.select([*listeners], [], [], _INTERRUPT_CHECK_INTERVAL)[0]:
                try:
                    local = listener.accept()[0]
                except ConnectionError:
                    continue
                except OSError as error:
                    raise CliError(f"cannot accept a connection: {error.strerror}") from None
                threading.Thread(target=forwarder.relay, args=(local, listeners[listener]), daemon=True).start()


def _listen(address: str, port: int) -> socket.socket:
    try:
        return socket.create_server((address, port), family=socket.AF_INET6 if ":" in address else socket.AF_INET)
    except (OSError, TypeError) as error:
        reason = str(getattr(error, "strerror", error)).partition(" (while")[0]
        raise CliError(
            f"cannot listen on {address} port {port}: {reason}. Select another port with LOCAL:PORT, or check --address"
        ) from None


class PortForwarder:
    """Relays connections to one container. If that stops, the name is resolved again, so a service can be updated meanwhile."""

    def __init__(self, client: DaemonClient, name: str) -> None:
        self._client, self._name = client, name
        self._container = resolve_container_id(client, name)

    def check_permission(self) -> None:
        """Raise ApiError if connections would be denied. The daemon authorizes a request before it rejects port 0."""
        try:
            self._open(0).close()
        except ApiError as error:
            if error.code == ErrorCode.UNKNOWN_ENDPOINT:
                raise CliError("port-forward requires a Shoal daemon") from None
            if error.status != 400:
                raise

    def relay(self, local: socket.socket, port: int) -> None:
        """Serve one local connection. A failure is printed, and affects no other connection."""
        with local, suppress(OSError):  # the local client disconnected
            local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try:
                AttachStreamPump(self._connect(port), stdin=local, stdout=local).run()
            except CliError as error:
                echo(error.message, err=True)

    def _connect(self, port: int) -> DaemonConnection:
        try:
            return self._open(port)
        except ApiError:
            previous, self._container = self._container, resolve_container_id(self._client, self._name)
            if self._container == previous:
                raise
        return self._open(port)

    def _open(self, port: int) -> DaemonConnection:
        return self._client.hijack(object_path("containers", self._container, "port-forward"), port=port)
