"""Implements `shoal user`, which manages remote users, their roles and their credentials."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path, percent_encode
from cli.consent import require_consent, yes_option
from cli.context_archive import pack_cli_context
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.field import option_group
from cli.flags.shared import format_option, list_format_option, quiet_option
from cli.flags.types import DURATION
from cli.names.arguments import name_argument, names_argument
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list, raw_fields
from cli.show.objects import for_each_name, print_objects
from cli.show.units import format_timestamp_age
from cli.show.user_notes import describe_remaining_credentials, list_user_notes
from cli.stack.confirm.announce import announce_remote_target

if TYPE_CHECKING:
    from common.responses.dashboard_domain import DashboardDomainJson
    from common.responses.nodes import AddressJson
    from common.responses.users import CredentialJson, IssuedCertificateJson, IssuedTokenJson, UserJson

_USERS_PATH = "shoal/v1/cluster/users"
_ROLE_OPTION = click.option("--role", default="", metavar="ROLE", help="Role: admin, deploy, view or metrics")
_STACK_OPTION = click.option(
    "-p", "--stack", "stacks", multiple=True, help="Stack that a user with the deploy role can manage; repeatable"
)
_WEB_OPTION = click.option(
    "--web",
    multiple=True,
    metavar="HOST",
    help="Hostname that these stacks can use (e.g. *.shop.example.com), or hostnames_from for that option; repeatable",
)
_EXPIRES_OPTION = click.option("--expires", type=DURATION, help="Validity period (default 365d)")
_CREDENTIAL_OPTIONS = option_group(
    click.option("--token", is_flag=True, help="Print a token instead of writing a context with a certificate"),
    _EXPIRES_OPTION,
    click.option(
        "-o",
        "--output",
        default="",
        metavar="FILE",
        help="Context file to write, or - for STDOUT (default NAME.dockercontext)",
    ),
    click.option(
        "--host", "address", default="", metavar="tcp://HOST:PORT", help="Manager address that the user connects to"
    ),
)


@click.command(
    cls=ShoalCommand,
    usage="NAME --role ROLE",
    examples=[
        "shoal user create alice --role deploy --stack shop --web '*.shop.example.com'",
        "shoal user create ci --role deploy --stack shop --stack blog --token",
        "docker context import alice alice.dockercontext && docker --context alice stack deploy -c compose.yaml shop",
    ],
)
@_ROLE_OPTION
@_STACK_OPTION
@_WEB_OPTION
@_CREDENTIAL_OPTIONS
@name_argument("NAME")
@click.pass_obj
def create(
    session: CliSession, /, name: str, role: str, stacks: tuple[str, ...], web: tuple[str, ...], **credential: Any
) -> None:
    """The context file contains the user's private key: transfer it securely, then delete it. See docs/guides/users.md for the roles."""
    if not role:
        raise CliError("--role is required: must be admin, deploy, view or metrics")
    request = {"Name": name, "Role": role, "Stacks": [*stacks], **({"Web": [*web]} if web else {})}
    _issue_credential(session.client, f"/{_USERS_PATH}", request, name, **credential)
    if credential["token"] and role != "metrics" and (url := _find_dashboard_url(session.client)):
        echo(f"{name} can log in with this token at {url}", err=True)


def _find_dashboard_url(client: DaemonClient) -> str:
    """Return "" if the dashboard has no domain. The user exists by now, so a failure must not fail the command."""
    with suppress(CliError):
        domain: DashboardDomainJson = client.get("/shoal/v1/cluster/dashboard")
        return domain["URL"]
    return ""


@click.command(cls=ShoalCommand, usage="NAME", examples=["shoal user renew alice", "shoal user renew ci --token"])
@_CREDENTIAL_OPTIONS
@name_argument("NAME")
@click.pass_obj
def renew(session: CliSession, /, name: str, **credential: Any) -> None:
    """Issues a new certificate, or a new token with --token. The previous one is revoked, and other credentials stay valid."""
    announce_remote_target(session, "User", name)
    client = session.client
    before = _list_valid_credentials(client, name)  # the renewal may revoke the caller's own credential
    _issue_credential(client, object_path(_USERS_PATH, name, "renew"), {}, name, **credential)

    kind = "token" if credential["token"] else "certificate"
    if kind == "certificate" and credential["output"] != "-":
        echo(f"To replace the context in Docker's client, first run `docker context rm -f {name}`.", err=True)
    if remaining := describe_remaining_credentials(name, before, kind):
        echo(remaining, err=True)


def _list_valid_credentials(client: DaemonClient, name: str) -> list[CredentialJson]:
    """Omit a certificate of a former root CA. Return nothing if the daemon rejects the request, which the renewal then reports."""
    with suppress(ApiError):
        user: UserJson = client.get(object_path(_USERS_PATH, name))
        credentials: list[CredentialJson] = client.get(object_path(_USERS_PATH, name, "tokens"))
        is_invalid = user.get("CertificateState") == "invalid"
        return [each for each in credentials if not (is_invalid and each["Kind"] == "certificate")]
    return []


def _issue_credential(
    client: DaemonClient,
    path: str,
    request: dict[str, Any],
    user: str,
    token: bool,
    expires: int | None,
    output: str,
    address: str,
) -> None:
    if expires is not None:
        request["Expires"] = expires // 10**9
    if token:
        if output or address:
            raise click.UsageError("--output and --host cannot be combined with --token")
        issued: IssuedTokenJson = client.post(path, request)
        print(issued["Token"])
        return
    host = address or _remote_address(client)
    target = output or f"{user}.dockercontext"
    _check_output_path(target)
    from common.identity.csr import generate_key_and_csr

    key, csr = generate_key_and_csr()
    response: IssuedCertificateJson = client.post(path, {**request, "CSR": csr})
    files = {"ca": response["Roots"].encode(), "cert": response["Certificate"].encode(), "key": key.encode()}
    _write_context_file(target, pack_cli_context(user, host, f"User {user} of a Shoal cluster", files))
    if target != "-":
        print(
            f"Wrote the context for user {user} to {target} (valid until {response['Until'][:10]}). Import it on the user's machine:"
        )
        print(f"  shoal context import {user} {target}    # or: docker context import")


def _remote_address(client: DaemonClient) -> str:
    """Return the address at which remote users reach this node. Raises CliError if there is none."""
    address: AddressJson = client.get("/shoal/v1/address")
    host = address["Host"]
    if not host:
        raise CliError(
            "this node does not accept remote connections: run `shoal cluster api enable`, "
            "or pass --host with the address of another manager"
        )
    return host


def _check_output_path(path: str) -> None:
    """Validate the output path before credentials are issued, so that the key is not lost. Raises CliError."""
    if path != "-" and (os.path.isdir(path) or not os.path.isdir(os.path.dirname(path) or ".")):
        raise CliError(f"cannot write {path}: must be a file in an existing directory")


def _write_context_file(path: str, data: bytes) -> None:
    if path == "-":
        sys.stdout.buffer.write(data)
        return
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        with os.fdopen(descriptor, "wb") as file:
            os.chmod(path, 0o600)  # the file may have existed
            file.write(data)
    except OSError as error:
        raise CliError(
            f"cannot write {path}: {error.strerror or error}. Run `shoal user renew` to issue a new context"
        ) from None


@click.command(
    cls=ShoalCommand,
    usage="NAME",
    examples=["shoal user update alice --stack shop --stack blog", "shoal user update alice --role view"],
)
@_ROLE_OPTION
@_STACK_OPTION
@_WEB_OPTION
@yes_option
@name_argument("NAME")
@click.pass_obj
def update(session: CliSession, name: str, role: str, stacks: tuple[str, ...], web: tuple[str, ...], yes: bool) -> None:
    """The given stacks and hostnames replace the previous ones. The user's open connections are closed."""
    announce_remote_target(session, "User", name)
    fields: dict[str, Any] = {"Role": role, "Stacks": [*stacks], "Web": [*web]}
    request = {field: value for field, value in fields.items() if value}
    if not request:
        raise click.UsageError("nothing to update: pass --role, --stack or --web")
    force = False
    if role not in ("", "admin"):
        force = _require_consent_to_lose_admins(session.client, [name], yes=yes)
    session.client.post(object_path(_USERS_PATH, name, "update"), request, force=force)
    print(name)


def _timestamp_column(name: str) -> Callable[[CredentialJson], str]:
    return lambda token: str(token.get(name, ""))[:16].replace("T", " ")


TOKEN_COLUMNS: ColumnsOf[CredentialJson] = {
    "ID": ("ID", lambda t: t["ID"]),
    "Name": ("NAME", lambda t: escape_control_chars(t["Name"])),
    "Kind": ("KIND", lambda t: t["Kind"]),
    "CreatedAt": ("CREATED", _timestamp_column("CreatedAt")),
    "Until": ("EXPIRES", _timestamp_column("Until")),
    "UsedAt": ("LAST USED", lambda t: format_timestamp_age(used) if (used := t.get("UsedAt")) else "never"),
}


@click.command(
    cls=ShoalCommand,
    usage="NAME",
    examples=[
        "shoal user tokens ci",
        'shoal user tokens ci --add "night run" --expires 30d',
        "shoal user tokens ci --revoke 5d41402abc4b",
    ],
)
@click.option(
    "--add", "added", default="", metavar="TOKEN-NAME", help="Create and print an additional token with this name"
)
@_EXPIRES_OPTION
@click.option("--revoke", "revoked", multiple=True, metavar="ID", help="Revoke the credential with this ID; repeatable")
@list_format_option
@quiet_option
@name_argument("NAME")
@click.pass_obj
def tokens(
    session: CliSession, name: str, added: str, expires: int | None, revoked: tuple[str, ...], form: str, quiet: bool
) -> None:
    """Lists all of the user's credentials: tokens, the context certificate and dashboard sessions."""
    path = object_path(_USERS_PATH, name, "tokens")
    if added and revoked:
        raise click.UsageError("--add and --revoke are mutually exclusive")
    if expires is not None and not added:
        raise click.UsageError("--expires requires --add")
    if added:
        request = {"Name": added, **({} if expires is None else {"Expires": expires // 10**9})}
        issued: IssuedTokenJson = session.client.post(path, request)
        print(issued["Token"])
    elif revoked:
        announce_remote_target(session, "User", name)
        for_each_name(revoked, lambda id: session.client.delete(f"{path}/{percent_encode(id)}"))
    else:
        visible = ["ID", "Name", "Kind", "Until", "UsedAt"]
        rows: list[CredentialJson] = session.client.get(path)
        print_list(
            rows,
            TOKEN_COLUMNS,
            visible,
            form=form,
            quiet="ID" if quiet else "",
            raw=raw_fields(CreatedAt="CreatedAt", Until="Until", UsedAt="UsedAt"),
        )


COLUMNS: ColumnsOf[UserJson] = {
    "ID": ("ID", lambda u: u["ID"]),
    "Name": ("NAME", lambda u: u["Spec"]["Name"]),
    "Role": ("ROLE", lambda u: u["Spec"]["Role"]),
    "Stacks": ("STACKS", lambda u: escape_control_chars(", ".join(u["Spec"]["Stacks"]))),
    "Certificate": ("CERTIFICATE EXPIRES", lambda u: u.get("CertificateUntil", "")[:10]),
    "Token": ("TOKEN EXPIRES", lambda u: u.get("TokenUntil", "")[:10]),
    "CreatedAt": ("CREATED", lambda u: format_timestamp_age(u.get("CreatedAt"))),
}


def _describe_certificate(user: UserJson) -> str:
    return "invalid" if user.get("CertificateState") == "invalid" else user.get("CertificateUntil", "")[:10]


@click.command(cls=ShoalCommand)
@list_format_option
@quiet_option
@click.pass_obj
def ls(session: CliSession, form: str, quiet: bool) -> None:
    visible = ["Name", "Role", "Stacks", "Certificate", "Token"]
    users: list[UserJson] = session.client.get(f"/{_USERS_PATH}")
    columns = dict(COLUMNS)
    if sys.stdout.isatty() and not form:  # a script expects a date
        columns["Certificate"] = (COLUMNS["Certificate"][0], _describe_certificate)
    print_list(
        users,
        columns,
        visible,
        form=form,
        quiet="Name" if quiet else "",
        raw=raw_fields(CreatedAt="CreatedAt", Certificate="CertificateUntil", Token="TokenUntil"),
    )
    for user in [] if quiet else users:
        for note in list_user_notes(user):
            echo(note, err=True)


@click.command(cls=ShoalCommand, usage="NAME [NAME...]")
@format_option
@names_argument("NAME")
@click.pass_obj
def inspect(session: CliSession, form: str, names: tuple[str, ...]) -> None:
    print_objects(names, lambda user: session.client.get(object_path(_USERS_PATH, user)), form)


@click.command(cls=ShoalCommand, usage="NAME [NAME...]")
@yes_option
@names_argument("NAME")
@click.pass_obj
def rm(session: CliSession, yes: bool, names: tuple[str, ...]) -> None:
    """Takes effect on all managers within a second and closes the users' open connections. Stops at the last admin."""
    announce_remote_target(session, "User", *names)
    force = _require_consent_to_lose_admins(session.client, names, yes=yes)
    for_each_name(names, partial(_remove_user, session.client, force=force))


def _require_consent_to_lose_admins(client: DaemonClient, names: Sequence[str], *, yes: bool) -> bool:
    """Stop if no admin would remain without these users. Return whether the user has consented to that."""
    stops: list[str] = []
    for name in names:
        with suppress(ApiError):  # the change itself reports a user that does not exist
            user: UserJson = client.get(object_path(_USERS_PATH, name), dependents=1, **{"with": [*names]})
            stops = user.get("Stops", [])
            break
    require_consent(stops, yes=yes)
    return yes or bool(stops)


def _remove_user(client: DaemonClient, name: str, *, force: bool) -> None:
    user: UserJson = client.get(object_path(_USERS_PATH, name), dependents=1)
    client.delete(object_path(_USERS_PATH, name), force=force)
    for warning in user.get("RemovalWarnings", ()):
        echo(f"WARNING: {warning}", err=True)
