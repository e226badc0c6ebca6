"""Implements `shoal create`."""

from __future__ import annotations

from cli.flags import grammar
from cli.flags.grammar import command, trailing_args
from cli.run.request import container_create_body, create_container, create_options
from cli.session import CliSession


@command(
    usage="IMAGE [COMMAND] [ARG...]",
    interspersed=False,
    examples=["shoal create --name web -p 8080:80 nginx", "shoal start web"],
)
@create_options
@grammar.argument("image", metavar="IMAGE")
@trailing_args()
@grammar.pass_session
def create(session: CliSession, /, **_: object) -> None:
    ctx = grammar.current_invocation()
    print(create_container(session.client, ctx, container_create_body(ctx)))
