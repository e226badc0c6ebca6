"""Implements `shoal cluster dashboard`, which serves the dashboard at a public hostname."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.endpoint import HTTPS_PORT
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target
from common.notation.web import normalize_hostname

if TYPE_CHECKING:
    from common.responses.dashboard_domain import DashboardDomainJson

DOMAIN_PATH = "/shoal/v1/cluster/dashboard"
_CERTIFICATE_TIMEOUT = 60.0  # seconds
_POLL_INTERVAL = 0.5  # seconds
_CHECK_LATER = "Once the new certificate is issued, `shoal cluster dashboard status` works at the domain."


@click.command(
    cls=ShoalCommand,
    examples=[
        "shoal cluster dashboard enable shoal.example.com",
        "shoal cluster dashboard enable shoal.example.com --allow 203.0.113.0/24",
    ],
)
@click.argument("hostname")
@click.option(
    "--allow",
    multiple=True,
    metavar="NETWORK",
    help='Admit only clients in this network, and webhooks; repeatable ("" admits all; default: the current list)',
)
@click.pass_obj
def enable(session: CliSession, hostname: str, allow: tuple[str, ...]) -> None:
    """All nodes accept connections for HOSTNAME on the proxy's port, and only managers decrypt them. Nothing restarts.

    Every user's token becomes usable there. Point the DNS name only at nodes that you trust. Changing the hostname ends all sessions.
    """
    client = session.client
    is_at_domain = _is_connected_at(session, _fetch_domain(client))
    networks = [network for network in allow if network] if allow else None
    client.post(DOMAIN_PATH, {"Hostname": hostname, "Allow": networks})
    if is_at_domain and normalize_hostname(hostname) != normalize_hostname(session.endpoint.host):
        echo(f"The dashboard has moved to {hostname}, and this address no longer works. {_CHECK_LATER}")
        return

    domain = _fetch_domain(client)
    clients = ", ".join(domain.get("Allow", ())) or "any address"
    echo(f"Every user's token is now usable at {domain['URL']}, from {clients}.")
    echo(f"Point {domain['Hostname']} only at nodes that you trust: such a node can get its own certificate for it.")
    _wait_and_report(client)


@click.command(cls=ShoalCommand)
@click.pass_obj
def disable(session: CliSession) -> None:
    """The domain's sessions end, its webhooks stop working, and its certificate is deleted. Users and their tokens are kept."""
    announce_remote_target(session, "Dashboard domain")
    _fetch_domain(session.client)
    session.client.delete(DOMAIN_PATH)
    print("The dashboard's domain is disabled.")


@click.command(cls=ShoalCommand)
@click.pass_obj
def replace_key(session: CliSession) -> None:
    """Managers stop serving the old key immediately, and the domain's sessions end.

    The domain is down until the CA issues a new certificate. The cluster also registers a new ACME account, unless the account has an
    external binding.
    """
    announce_remote_target(session, "Dashboard domain")
    is_at_domain = _is_connected_at(session, _fetch_domain(session.client))
    session.client.post(f"{DOMAIN_PATH}/replace-key")
    print("The old key is no longer served, and the domain's sessions have ended.")
    if is_at_domain:
        print(_CHECK_LATER)
    else:
        _wait_and_report(session.client)


@click.command(cls=ShoalCommand)
@click.pass_obj
def status(session: CliSession) -> None:
    """Also checks that the hostname reaches the cluster."""
    domain = _fetch_domain(session.client, checks_dns=True)
    if not domain["IsEnabled"]:
        print("The dashboard has no domain. Set one with `shoal cluster dashboard enable HOSTNAME`.")
        return

    echo(f"URL: {domain['URL']}")
    state = domain.get("State")
    if state is None:  # only admins see the rest
        return
    echo(f"State: {state}")
    echo(f"Allow: {', '.join(domain.get('Allow', ())) or 'any address'}")
    if certificate := domain.get("Certificate"):
        echo(f"Certificate: from {certificate['Issuer']}, valid until {certificate['Until']}")
    _report_problems(domain)


def _fetch_domain(client: DaemonClient, *, checks_dns: bool = False) -> DashboardDomainJson:
    domain: DashboardDomainJson = client.get(DOMAIN_PATH, check=checks_dns)
    return domain


def _is_connected_at(session: CliSession, domain: DashboardDomainJson) -> bool:
    """Return whether this client uses the domain. It then cannot follow a change that replaces the certificate."""
    endpoint = session.endpoint
    has_https_port = endpoint.is_domain or endpoint.port == HTTPS_PORT
    return has_https_port and domain["IsEnabled"] and normalize_hostname(endpoint.host) == domain["Hostname"]


def _wait_and_report(client: DaemonClient) -> None:
    """Wait for the outcome of the first order. A failure is only a warning, because the managers keep trying."""
    if _is_pending(client):
        echo("Waiting for the certificate, which needs DNS to point at the cluster", err=True)
    deadline = client.clock.monotonic() + _CERTIFICATE_TIMEOUT
    while _is_pending(client) and client.clock.monotonic() < deadline:
        client.clock.sleep(_POLL_INTERVAL)

    domain = _fetch_domain(client, checks_dns=True)
    _report_problems(domain)
    if domain.get("State") == "ready":
        echo(f"The dashboard is at {domain['URL']}")
    else:
        print("There is no certificate yet. The managers keep trying: check with `shoal cluster dashboard status`.")


def _is_pending(client: DaemonClient) -> bool:
    return _fetch_domain(client).get("State") == "pending"


def _report_problems(domain: DashboardDomainJson) -> None:
    for problem in domain.get("Problems", ()):
        echo(f"WARNING: {problem['Text']}\n  Next: {problem['Remedy']}", err=True)
    for warning in domain.get("Warnings", ()):
        echo(f"WARNING: {warning}", err=True)
