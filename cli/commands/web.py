"""Implements `shoal web`, which lists HTTP routes and configures the proxy and ACME."""

from __future__ import annotations

from cli.escape import escape_controls
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import list_format_option, name_argument, quiet_option
from cli.session import Session
from cli.show.files import read_input_text
from cli.show.listing import Columns, print_list
from common.notation.pairs import parse_pair, read_lines

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from cli.flags.grammar import Decorator

WEB_PATH = "/shoal/v1/cluster/web"
COLUMNS: Columns = {
    "Address": ("ADDRESS", lambda a: a.get("Shown") or a["URL"]),
    "Service": ("SERVICE", lambda a: a["Service"]),
    "Port": ("PORT", lambda a: str(a["Port"] or "")),
    "Certificate": ("CERTIFICATE", lambda a: f"until {a['Until'][:10]}" if a["Until"] else ""),
    "Status": ("STATUS", lambda a: _format_route_status(a)),
}


def labels_option(*flags: str) -> Decorator:
    return grammar.option(
        *flags, type=grammar.Choice(["traefik", "none"]), help="Labels of Traefik give addresses, too"
    )


def route_labels_setting(labels: str | None) -> dict[str, str]:
    """Return the settings update that selects which labels define routes, or {} if the option was not given."""
    return {} if labels is None else {"Labels": "" if labels == "none" else labels}


def _format_route_status(route: dict[str, Any]) -> str:
    return "; ".join(map(escape_controls, route["Troubles"])) or "ok"


@command(examples=["shoal web ls", "shoal web ls -q"])
@list_format_option
@quiet_option
@grammar.pass_session
def ls(session: Session, form: str, quiet: bool) -> None:
    """PORT is the one of the service's tasks. STATUS says what is wrong."""
    print_list(session.client.get(WEB_PATH), COLUMNS, [*COLUMNS], form=form, quiet="Address" if quiet else "")


@command(
    usage="ADDRESS",
    examples=["shoal web renew shop.example.com"],
)
@name_argument("ADDRESS")
@grammar.pass_session
def renew(session: Session, name: str) -> None:
    """Also tries at once again what failed: after a change of DNS, for example."""
    session.client.post(f"{WEB_PATH}/renew", name=name.partition("/")[0])


@command(
    examples=[
        "shoal web update --email ops@example.com",
        "shoal web update --dns cloudflare --dns-file token.txt",
        "shoal web update --acme https://ca.example.com/acme/directory --acme-roots ca.pem",
        "shoal web update --trusted 10.1.0.0/16",
    ],
)
@grammar.option("--acme", "directory", metavar="URL", help="Directory of the authority (default Let's Encrypt's)")
@grammar.option("--acme-roots", "roots", metavar="FILE", help="Certificates by which the authority's server is known")
@grammar.option("--email", help="Where the authority may write to")
@grammar.option("--profile", help="Kind of certificates, as the authority names it: shortlived, for example")
@grammar.option("--account", "binding", metavar="ID", help="Account at the authority, where it asks for one")
@grammar.option("--account-key-file", "key", metavar="FILE", help="File with that account's key; - for standard input")
@grammar.option(
    "--dns", metavar="PROVIDER|PATH", help="Prove names by DNS: a provider, or a program on managers' nodes"
)
@grammar.option("--dns-file", "dns_file", metavar="FILE", help="File with what that needs, as lines name=value")
@grammar.option("--trusted", multiple=True, metavar="NETWORK",
                help="Proxies in front, which say who the client is; repeatable")  # fmt: skip
@grammar.option("--proxy-protocol", type=grammar.Choice(["on", "off"]), help="They say it by the PROXY protocol")
@labels_option("--labels", "--web-labels")
@grammar.pass_session
def update(
    session: Session,
    directory: str | None,
    roots: str | None,
    email: str | None,
    profile: str | None,
    binding: str | None,
    key: str | None,
    dns: str | None,
    dns_file: str | None,
    trusted: tuple[str, ...],
    proxy_protocol: str | None,
    labels: str | None,
) -> None:
    """Without flags, shows what is set. An empty value takes a setting away."""
    changes = {
        "Directory": directory,
        "Roots": read_input_text(roots, "the authority's certificates") if roots else roots,
        "Email": email,
        "Profile": profile,
        "Binding": binding,
        "BindingKey": read_input_text(key, "the account's key") if key else None,
        "DNS": dns,
        "DNSSettings": dict(map(parse_pair, read_lines(dns_file))) if dns_file else None,
        "Trusted": [network for network in trusted if network] if trusted else None,
        "ProxyProtocol": proxy_protocol and proxy_protocol == "on",
        **route_labels_setting(labels),
    }
    changes = {field: value for field, value in changes.items() if value is not None}
    if changes:
        session.client.post(f"{WEB_PATH}/settings", changes)
        return
    for setting, value in session.client.get(f"{WEB_PATH}/settings").items():
        text = ", ".join(value) if isinstance(value, list) else str(value)
        print(f"{setting}: {escape_controls(text)}".rstrip())
