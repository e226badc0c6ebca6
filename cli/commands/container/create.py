"""Implements `shoal create`."""

from __future__ import annotations

from cli.flags import grammar
from cli.flags.grammar import command, trailing_args
from cli.run.request import create_body, create_container, create_options
from cli.session import Session


@command(
    usage="IMAGE [COMMAND] [ARG...]",
    interspersed=False,
    examples=["shoal create --name web -p 8080:80 nginx", "shoal start web"],
)
@create_options
@grammar.argument("image", metavar="IMAGE")
@trailing_args()
@grammar.pass_session
def create(session: Session, /, **_: object) -> None:
    ctx = grammar.current_invocation()
    print(create_container(session.client, ctx, create_body(ctx)))
