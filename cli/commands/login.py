"""Implements `shoal login` and `shoal logout`."""

from __future__ import annotations

import getpass
import sys
from collections.abc import Callable

import click

from cli.api.errors import CliError
from cli.credentials import DOCKER_HUB_SERVER, CredentialStore
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.session import CliSession
from cli.show.files import read_stdin_text


@click.command(
    cls=ShoalCommand,
    usage="[SERVER]",
    examples=[
        "shoal login registry.example.com",
        "shoal login -u me --password-stdin < password",
        "shoal login tcp://manager.example.com:2376",
    ],
)
@click.option("-u", "--username", default="", help="Username")
@click.option(
    "-p",
    "--password",
    default="",
    help="Password or token; prefer --password-stdin, which keeps it out of the shell history",
)
@click.option("--password-stdin", is_flag=True, help="Read the password from standard input")
@click.option(
    "--callback-port",
    type=int,
    default=0,
    help="Local port that receives the identity provider's redirect in a cluster login (default: any free port)",
)
@click.argument("server", required=False, default="")
@click.pass_obj
def login(
    session: CliSession, username: str, password: str, password_stdin: bool, callback_port: int, server: str
) -> None:
    """Registry credentials are stored in ~/.docker/config.json, or by the credential helper configured there.
    If SERVER is the tcp://HOST:PORT of a manager, you sign in to the cluster through its identity provider in a browser. This creates
    or renews a context.
    """
    if server.startswith("tcp://"):
        if username or password or password_stdin:
            raise click.UsageError(
                "cluster login uses the identity provider: omit --username, --password and --password-stdin"
            )
        if not 0 <= callback_port <= 65535:
            raise click.UsageError(f"invalid --callback-port {callback_port}: expected a port from 1 to 65535")
        from cli.oidc_login import sign_in

        sign_in(server, session.connection_options, callback_port)
        return
    if callback_port:
        raise click.UsageError("--callback-port applies only to a cluster login: pass tcp://HOST:PORT as the server")
    if password and password_stdin:
        raise click.UsageError("--password and --password-stdin are mutually exclusive")
    server = server or DOCKER_HUB_SERVER
    store = CredentialStore()
    username, password = prompt_credentials(
        username,
        password,
        password_stdin=password_stdin,
        default_username=lambda: store.get(server).get("username", ""),
    )
    auth = {"username": username, "password": password, "serveraddress": server}
    response = session.client.post("/auth", auth) or {}
    if token := response.get("IdentityToken"):
        auth |= {"identitytoken": token, "password": ""}
    location = store.save(server, auth)
    if location.endswith(".json"):
        echo(
            f"WARNING! Your password is stored unencrypted in {location}. Configure a credential helper to avoid this.",
            err=True,
        )
    print(response.get("Status") or "Login Succeeded")


@click.command(cls=ShoalCommand, usage="[SERVER]", examples=["shoal logout registry.example.com"])
@click.argument("server", required=False, default="")
def logout(server: str) -> None:
    server = server or DOCKER_HUB_SERVER
    if CredentialStore().remove(server):
        print(f"Removing login credentials for {server}")
    else:
        print(f"Not logged in to {server}")


def prompt_credentials(
    username: str, password: str = "", *, password_stdin: bool, default_username: Callable[[], str] = str
) -> tuple[str, str]:
    """Return (username, password), prompting for missing values."""
    if password_stdin and not username:
        raise click.UsageError("must provide --username with --password-stdin")
    if not username:
        username = _prompt_username("Username: ") or default_username()
    if password_stdin:
        password = read_stdin_text().rstrip("\n")
    return username, password or _prompt_password()


def _prompt_username(prompt: str) -> str:
    if not sys.stdin.isatty():
        raise CliError("cannot prompt for a username because STDIN is not a terminal: pass --username")
    return input(prompt).strip()


def _prompt_password() -> str:
    if not sys.stdin.isatty():
        raise CliError("cannot prompt for a password because STDIN is not a terminal: pass --password-stdin")
    return getpass.getpass("Password: ")
