"""Implements `shoal stack webhook`, with which a push to a followed repository deploys immediately."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.errors import CliError
from cli.api.urls import stack_api_path
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.session import CliSession
from cli.show.units import format_timestamp_age
from cli.stack.arguments import stack_argument
from cli.stack.confirm.announce import announce_remote_target

if TYPE_CHECKING:
    from common.responses.stacks import WebhookJson, WebhookSecretJson

_NO_DOMAIN = "none until you run `shoal cluster dashboard enable HOSTNAME`"


@click.command(cls=ShoalCommand, examples=["shoal stack webhook create shop"])
@stack_argument()
@click.pass_obj
def create(session: CliSession, name: str) -> None:
    """Enter the URL and the secret in GitHub, GitLab, Gitea or Forgejo. Each call then has the cluster poll the repository.

    The dashboard must have a domain. The secret is shown only once, and is all that the command writes to stdout.
    """
    announce_remote_target(session, "Stack", name)
    issued: WebhookSecretJson = session.client.post(stack_api_path(name, "follow/webhook"))
    _print_secret(issued)


@click.command(cls=ShoalCommand, examples=["shoal stack webhook rotate shop"])
@stack_argument()
@click.pass_obj
def rotate(session: CliSession, name: str) -> None:
    """Calls with the old secret fail immediately. Until the Git server has the new one, only polling finds new commits."""
    announce_remote_target(session, "Stack", name)
    issued: WebhookSecretJson = session.client.post(stack_api_path(name, "follow/webhook/rotate"))
    _print_secret(issued)


@click.command(cls=ShoalCommand)
@stack_argument()
@click.pass_obj
def show(session: CliSession, name: str) -> None:
    """The command fails if the stack has no webhook."""
    webhook: WebhookJson = session.client.get(stack_api_path(name, "follow/webhook"))
    if not webhook["Exists"]:
        raise CliError(f"stack {name} has no webhook: create one with `shoal stack webhook create {name}`")

    called_at = webhook["CalledAt"]
    echo(f"URL:       {webhook['URL'] or _NO_DOMAIN}")
    echo(f"Last call: {format_timestamp_age(called_at) if called_at else 'none with the current secret'}")


@click.command(cls=ShoalCommand)
@stack_argument()
@click.pass_obj
def rm(session: CliSession, name: str) -> None:
    """The cluster keeps polling the repository."""
    announce_remote_target(session, "Stack", name)
    session.client.delete(stack_api_path(name, "follow/webhook"))
    print(f"Stack {name} no longer has a webhook. Remove it from the Git server too.")


def _print_secret(issued: WebhookSecretJson) -> None:
    echo(f"URL: {issued['URL'] or _NO_DOMAIN}", err=True)
    echo("Have the Git server send push events to it as JSON, with this secret, which is shown only once:", err=True)
    print(issued["Secret"])
