"""Implements `shoal tag`."""

from __future__ import annotations

from cli.api.urls import image_api_path
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import name_argument
from cli.session import CliSession
from common.notation.references import split_image_reference


@command(usage="SOURCE_IMAGE[:TAG] TARGET_IMAGE[:TAG]", examples=["shoal tag web:1.2 registry.example.com/web:1.2"])
@name_argument("SOURCE_IMAGE[:TAG]", "source")
@name_argument("TARGET_IMAGE[:TAG]", "target")
@grammar.pass_session
def tag(session: CliSession, source: str, target: str) -> None:
    repository, tag = split_image_reference(target)
    session.client.post(image_api_path(source, "tag"), repo=repository, tag=tag)
