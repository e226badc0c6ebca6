"""Implements `shoal cluster api`, which turns the managers' TCP API on and off."""

from __future__ import annotations

import socket
import ssl
from functools import partial
from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError, ConnectError
from cli.endpoint import parse_daemon_address
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.types import UINT
from cli.node_addresses import derive_api_url
from cli.provision.progress import HostProgress, Report, wait_until
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target
from common.protocol.node_access import API_HOST_LABEL, DEFAULT_API_PORT, choose_api_port, with_api_port

if TYPE_CHECKING:
    from common.responses.nodes import AddressJson

_LISTEN_TIMEOUT = 20.0  # seconds
_CONNECT_TIMEOUT = 5.0  # seconds


@click.command(cls=ShoalCommand, examples=["shoal cluster api enable && shoal user create alice --role view"])
@click.option("--port", type=UINT, help=f"TCP port (default: the current one, or {DEFAULT_API_PORT})")
@click.pass_obj
def enable(session: CliSession, port: int | None) -> None:
    """All current and future managers listen, without a restart. Clients need TLS and a user's certificate or token."""
    client = session.client
    swarm = client.get("/swarm")
    port = choose_api_port(swarm["Spec"], port)

    urls = [derive_api_url(node, port) for node in client.get("/nodes") if node.get("ManagerStatus")]
    _set_port(client, port)

    outcome = (
        f"The TCP API is enabled, but this machine cannot use these addresses. Check that firewalls allow {port}/tcp, and that no "
        f"other process uses it. To change an address, run `shoal node update --label-add {API_HOST_LABEL}=HOST NODE`."
    )
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(cadata=swarm["TLSInfo"]["TrustRoot"])
    with HostProgress(urls) as progress:
        progress.run_on_each({url: url for url in urls}, partial(_wait_for_listener, tls), outcome)
    print("The TCP API is enabled. Give access to it with `shoal user create NAME --role ROLE`.")


@click.command(cls=ShoalCommand)
@click.pass_obj
def disable(session: CliSession) -> None:
    """Managers stop accepting connections, unless their own settings have a tcp:// host. Users are kept."""
    announce_remote_target(session, "API")
    address: AddressJson = session.client.get("/shoal/v1/address")
    is_configured = address["IsConfigured"]
    if session.endpoint.tls and not session.endpoint.is_domain and not is_configured:
        raise CliError("disabling the TCP API over TCP would lock you out: connect with -H ssh://USER@HOST")
    _set_port(session.client, None)
    print("The cluster's TCP API is disabled.")
    if is_configured:
        echo(f"WARNING: this node still listens on {address['Host']}: remove it from its `hosts` setting", err=True)


def _set_port(client: DaemonClient, port: int | None) -> None:
    swarm = client.get("/swarm")
    spec = with_api_port(swarm["Spec"], port)
    client.post("/swarm/update", spec, version=swarm["Version"]["Index"], openApiPort=port is not None)


def _wait_for_listener(tls: ssl.SSLContext, url: str, report: Report) -> None:
    endpoint = parse_daemon_address(url)

    def shake_hands() -> bool:
        try:
            with socket.create_connection((endpoint.host, endpoint.port), _CONNECT_TIMEOUT) as sock:
                tls.wrap_socket(sock, server_hostname=endpoint.host).close()
        except (OSError, UnicodeError) as error:
            raise ConnectError(str(error)) from None
        return True

    wait_until(shake_hands, "a TLS connection", report, _LISTEN_TIMEOUT)
    report("listening")
