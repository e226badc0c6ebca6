"""Implements `shoal load`, `shoal save` and `shoal import`."""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import BinaryIO

from cli.api.urls import image_api_path as image_path
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import name_argument, names_argument, no_progress_option
from cli.session import CliSession
from cli.show.files import open_input, read_chunks, save_stream
from cli.show.progress import print_progress_messages, with_progress_bar
from common.notation.references import split_image_reference


@command(examples=["shoal load -i web.tar", "gzip -dc web.tar.gz | shoal load"])
@grammar.option(
    "-i", "--input", "source", default="", metavar="FILE", help="Read from a file instead of standard input"
)
@no_progress_option
@grammar.pass_session
def load(session: CliSession, source: str, quiet: bool) -> None:
    with open_input(source, "an image archive") as file:
        body = _upload_body(file, "Loading", quiet)
        with session.client.stream(
            "POST", "/images/load", query={"quiet": quiet}, body=body, content_type="application/x-tar"
        ) as response:
            print_progress_messages(response.iter_json(), quiet=quiet)


@command(usage="IMAGE [IMAGE...]", examples=["shoal save -o web.tar web:1.2", "shoal save web | gzip > web.tar.gz"])
@grammar.option("-o", "--output", default="", metavar="FILE", help="Write to a file instead of standard output")
@names_argument("IMAGE")
@grammar.pass_session
def save(session: CliSession, output: str, names: tuple[str, ...]) -> None:
    if len(names) == 1:
        save_stream(lambda: session.client.stream("GET", image_path(names[0], "get")), output)
    else:
        save_stream(lambda: session.client.stream("GET", "/images/get", query={"names": list(names)}), output)


@command(
    usage="FILE|- [REPOSITORY[:TAG]]", examples=["shoal import rootfs.tar base:1", "tar c . | shoal import - base"]
)
@grammar.option("-c", "--change", "changes", multiple=True, help="Dockerfile instruction to apply to the image")
@grammar.option("-m", "--message", help="Commit message for the imported image")
@grammar.option("--platform", help="Platform of the image (e.g. linux/amd64)")
@name_argument("FILE|-", "source")
@grammar.argument("reference", required=False, default="")
@grammar.pass_session
def import_(
    session: CliSession,
    changes: tuple[str, ...],
    message: str | None,
    platform: str | None,
    source: str,
    reference: str,
) -> None:
    repository, tag = split_image_reference(reference)
    query = {
        "fromSrc": "-",
        "repo": repository or None,
        "tag": tag or None,
        "message": message,
        "changes": changes,
        "platform": platform,
    }
    with open_input(source, "a tar archive") as file:
        body = _upload_body(file, "Importing", quiet=False)
        with session.client.stream(
            "POST", "/images/create", query=query, body=body, content_type="application/x-tar"
        ) as response:
            print_progress_messages(response.iter_json())


def _upload_body(file: BinaryIO, verb: str, quiet: bool) -> Iterable[bytes]:
    return read_chunks(file) if quiet else with_progress_bar(read_chunks(file), verb, os.fstat(file.fileno()).st_size)
