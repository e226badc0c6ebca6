"""Implements `shoal commit`."""

from __future__ import annotations

import click

from cli.flags.command import ShoalCommand
from cli.flags.field import option_group
from cli.names.arguments import name_argument
from cli.session import CliSession
from common.notation.references import split_image_reference

commit_options = option_group(
    click.option("-a", "--author", default="", help="Author (e.g. 'Ann Smith <ann@example.com>')"),
    click.option("-c", "--change", "changes", multiple=True, help="Dockerfile instruction to apply to the image"),
    click.option("-m", "--message", default="", help="Commit message"),
    click.option(
        "-p", "--pause", is_flag=True, default=True, help="Pause the container during the commit (default true)"
    ),
)


@click.command(
    cls=ShoalCommand, usage="CONTAINER [REPOSITORY[:TAG]]", examples=["shoal commit -m 'with curl' web web:curl"]
)
@commit_options
@name_argument("CONTAINER")
@click.argument("reference", required=False, default="")
@click.pass_obj
def commit(
    session: CliSession, author: str, changes: tuple[str, ...], message: str, pause: bool, name: str, reference: str
) -> None:
    repository, tag = split_image_reference(reference)
    created = session.client.post(
        "/commit",
        {},
        container=name,
        repo=repository or None,
        tag=tag or None,
        author=author,
        comment=message,
        changes=changes,
        pause=pause,
    )
    print(created["Id"])
