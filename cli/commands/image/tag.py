"""Implements `shoal tag`."""

from __future__ import annotations

import click

from cli.api.urls import image_api_path
from cli.flags.command import ShoalCommand
from cli.names.arguments import name_argument
from cli.session import CliSession
from common.notation.references import split_image_reference


@click.command(
    cls=ShoalCommand,
    usage="SOURCE_IMAGE[:TAG] TARGET_IMAGE[:TAG]",
    examples=["shoal tag web:1.2 registry.example.com/web:1.2"],
)
@name_argument("SOURCE_IMAGE[:TAG]", "source")
@name_argument("TARGET_IMAGE[:TAG]", "target")
@click.pass_obj
def tag(session: CliSession, source: str, target: str) -> None:
    repository, tag = split_image_reference(target)
    session.client.post(image_api_path(source, "tag"), repo=repository, tag=tag)
