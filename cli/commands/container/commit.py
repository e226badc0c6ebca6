"""Implements `shoal commit`."""

from __future__ import annotations

from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import name_argument
from cli.session import CliSession
from common.notation.references import split_image_reference


@command(usage="CONTAINER [REPOSITORY[:TAG]]", examples=["shoal commit -m 'with curl' web web:curl"])
@grammar.option("-a", "--author", default="", help="Author (e.g. 'Ann Smith <ann@example.com>')")
@grammar.option("-c", "--change", "changes", multiple=True, help="Dockerfile instruction to apply to the image")
@grammar.option("-m", "--message", default="", help="Commit message")
@grammar.option(
    "-p", "--pause", is_flag=True, default=True, help="Pause the container during the commit (default true)"
)
@name_argument("CONTAINER")
@grammar.argument("reference", required=False, default="")
@grammar.pass_session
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
