"""Implements `shoal web`, which lists HTTP routes and configures the proxy and ACME."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.errors import CliError
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.field import Decorator
from cli.flags.shared import list_format_option, quiet_option
from cli.flags.usage import as_usage_error
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.show.files import read_input_text
from cli.show.listing import ColumnsOf, print_list, raw_fields
from common.notation.pairs import read_provider_settings
from common.notation.web import normalize_hostname

if TYPE_CHECKING:
    from common.responses.web import RouteJson, WebSettingsJson

WEB_PATH = "/shoal/v1/cluster/web"
MAX_PORT_DIGITS = 5
COLUMNS: ColumnsOf[RouteJson] = {
    "Address": ("ADDRESS", lambda a: a["Shown"]),
    "Service": ("SERVICE", lambda a: a["Service"]),
    "Port": ("PORT", lambda a: str(a["Port"] or "")),
    "Certificate": ("CERTIFICATE", lambda a: f"until {a['Until'][:10]}" if a["Until"] else ""),
    "Status": ("STATUS", lambda a: _format_route_status(a)),
}


def route_labels_option(*flags: str) -> Decorator:
    return click.option(
        *flags,
        type=click.Choice(["traefik", "none"]),
        help="Also create routes from Traefik labels (traefik), or ignore them (none)",
    )


def route_labels_setting(labels: str | None) -> dict[str, str]:
    """Return the settings update that selects which labels define routes, or {} if the option was not given."""
    return {} if labels is None else {"Labels": "" if labels == "none" else labels}


def _format_route_status(route: RouteJson) -> str:
    if remarks := route["Troubles"] or route["Notices"]:
        return "; ".join(map(escape_control_chars, remarks))
    return "maintenance (503)" if route["Settings"].get("Maintenance") else "ok"


@click.command(cls=ShoalCommand, examples=["shoal web ls", "shoal web ls -q"])
@list_format_option
@quiet_option
@click.pass_obj
def ls(session: CliSession, form: str, quiet: bool) -> None:
    """PORT is the port that the service's tasks listen on. STATUS lists any errors."""
    routes: list[RouteJson] = session.client.get(WEB_PATH)
    print_list(
        routes,
        COLUMNS,
        [*COLUMNS],
        form=form,
        quiet="Address" if quiet else "",
        raw=raw_fields(Port="Port", Certificate="Until"),
        minor=("Port", "Certificate"),
    )


@click.command(
    cls=ShoalCommand,
    usage="ADDRESS",
    examples=["shoal web renew shop.example.com"],
)
@name_argument("ADDRESS")
@click.pass_obj
def renew(session: CliSession, name: str) -> None:
    """Also retries a failed request immediately, for example after you fix a DNS record."""
    session.client.post(f"{WEB_PATH}/renew", name=parse_hostname(name))


def parse_hostname(address: str) -> str:
    """Return the hostname of an address or URL, in the form that routes have."""
    authority = address.removeprefix("https://").removeprefix("http://").partition("/")[0]
    hostname = authority.partition(":")[0]
    return normalize_hostname(hostname) or hostname


@click.command(
    cls=ShoalCommand,
    examples=[
        "shoal web update --email ops@example.com",
        "shoal web update --dns cloudflare --dns-file token.txt",
        "shoal web update --acme https://ca.example.com/acme/directory --acme-roots ca.pem",
        "shoal web update --trusted 10.1.0.0/16 --health-port 8404",
    ],
)
@click.option("--acme", "directory", metavar="URL", help="ACME directory URL (default Let's Encrypt)")
@click.option(
    "--acme-roots", "roots", metavar="FILE", help="Additional root certificates for verifying the ACME server"
)
@click.option("--email", help="Contact email for the ACME account")
@click.option("--profile", help="ACME certificate profile (e.g. shortlived)")
@click.option(
    "--eab-key-id", "binding", metavar="ID", help="External account binding (EAB) key ID, if the CA requires one"
)
@click.option("--eab-key-file", "key", metavar="FILE", help="Read the EAB key from a file, or - for STDIN")
@click.option(
    "--dns",
    metavar="PROVIDER|PATH",
    help="Use the DNS-01 challenge with this DNS provider, or with a program on the manager nodes",
)
@click.option(
    "--dns-file", "dns_file", metavar="FILE", help="File with the DNS provider's settings, one name=value per line"
)
@click.option("--trusted", multiple=True, metavar="NETWORK",
                help="Network of trusted upstream proxies that report the client address; repeatable")  # fmt: skip
@click.option(
    "--trusted-header",
    "trusted_headers",
    multiple=True,
    metavar="NAME",
    help="Further X-Forwarded-* header that the trusted proxies always set themselves; repeatable",
)
@click.option(
    "--proxy-protocol", type=click.Choice(["on", "off"]), help="Whether trusted proxies use the PROXY protocol"
)
@click.option(
    "--health-port",
    metavar="PORT",
    help="Serve a health URL for load balancers on this port of every node, or 0 for none",
)
@route_labels_option("--labels", "--web-labels")
@click.pass_obj
def update(
    session: CliSession,
    directory: str | None,
    roots: str | None,
    email: str | None,
    profile: str | None,
    binding: str | None,
    key: str | None,
    dns: str | None,
    dns_file: str | None,
    trusted: tuple[str, ...],
    trusted_headers: tuple[str, ...],
    proxy_protocol: str | None,
    health_port: str | None,
    labels: str | None,
) -> None:
    """Without options, shows the current settings. An empty value clears a setting."""
    with as_usage_error():
        dns_settings = read_provider_settings(dns_file) if dns_file else None
    changes = {
        "Directory": directory,
        "Roots": read_input_text(roots, "the ACME root certificates") if roots else roots,
        "Email": email,
        "Profile": profile,
        "Binding": binding,
        "BindingKey": read_input_text(key, "the EAB key") if key else None,
        "DNS": dns,
        "DNSSettings": dns_settings,
        "Trusted": _parse_list(trusted),
        "TrustedHeaders": _parse_list(trusted_headers),
        "ProxyProtocol": proxy_protocol and proxy_protocol == "on",
        "HealthPort": _parse_health_port(health_port),
        **route_labels_setting(labels),
    }
    changes = {field: value for field, value in changes.items() if value is not None}
    if dns is None and dns_settings == {}:
        raise click.UsageError(f"{dns_file} contains no settings: expected name=value lines")
    if trusted_headers and "TrustedHeaders" not in _fetch_settings(session):
        raise CliError("--trusted-header needs Shoal 0.9.0 on all managers: run `shoal cluster upgrade`")
    if changes:
        session.client.post(f"{WEB_PATH}/settings", changes)
        if proxy_protocol == "on":
            _warn_if_no_proxy_is_trusted(session, "--proxy-protocol")
        if any(trusted_headers):
            _warn_if_no_proxy_is_trusted(session, "--trusted-header")
        return
    for setting, value in _fetch_settings(session).items():
        text = ", ".join(value) if isinstance(value, list) else str(value)
        print(f"{setting}: {escape_control_chars(text)}".rstrip())


def _warn_if_no_proxy_is_trusted(session: CliSession, flag: str) -> None:
    if not _fetch_settings(session)["Trusted"]:
        echo(f"WARNING: {flag} has no effect until you add a network with --trusted", err=True)


def _fetch_settings(session: CliSession) -> WebSettingsJson:
    settings: WebSettingsJson = session.client.get(f"{WEB_PATH}/settings")
    return settings


def _parse_list(values: tuple[str, ...]) -> list[str] | None:
    """Return the values of a repeatable flag, or None if it was not passed. An empty value clears the list."""
    return [value for value in values if value] if values else None


def _parse_health_port(text: str | None) -> int | None:
    if text is None:
        return None
    if text and not (text.isascii() and text.isdecimal() and len(text) <= MAX_PORT_DIGITS):
        raise click.UsageError(f"invalid health port {text!r}: expected a port number, or 0 to disable it")
    return int(text or 0)
