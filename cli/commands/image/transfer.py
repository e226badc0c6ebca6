"""Implements `shoal load`, `shoal save` and `shoal import`."""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import BinaryIO

import click

from cli.api.urls import image_api_path as image_path
from cli.flags.command import ShoalCommand
from cli.flags.shared import no_progress_option
from cli.names.arguments import name_argument, names_argument
from cli.session import CliSession
from cli.show.files import open_input, read_chunks, save_stream
from cli.show.progress import print_progress_messages, with_progress_bar
from common.notation.references import split_image_reference


@click.command(cls=ShoalCommand, examples=["shoal load -i web.tar", "gzip -dc web.tar.gz | shoal load"])
@click.option("-i", "--input", "source", default="", metavar="FILE", help="Read from a file instead of standard input")
@no_progress_option
@click.pass_obj
def load(session: CliSession, source: str, quiet: bool) -> None:
    with open_input(source, "an image archive") as file:
        body = _upload_body(file, "Loading", quiet)
        with session.client.stream(
            "POST", "/images/load", query={"quiet": quiet}, body=body, content_type="application/x-tar"
        ) as response:
            print_progress_messages(response.iter_json(), quiet=quiet)


@click.command(
    cls=ShoalCommand,
    usage="IMAGE [IMAGE...]",
    examples=["shoal save -o web.tar web:1.2", "shoal save web | gzip > web.tar.gz"],
)
@click.option("-o", "--output", default="", metavar="FILE", help="Write to a file instead of standard output")
@names_argument("IMAGE")
@click.pass_obj
def save(session: CliSession, output: str, names: tuple[str, ...]) -> None:
    if len(names) == 1:
        save_stream(lambda: session.client.stream("GET", image_path(names[0], "get")), output)
    else:
        save_stream(lambda: session.client.stream("GET", "/images/get", query={"names": list(names)}), output)


@click.command(
    cls=ShoalCommand,
    usage="FILE|- [REPOSITORY[:TAG]]",
    examples=["shoal import rootfs.tar base:1", "tar c . | shoal import - base"],
)
@click.option("-c", "--change", "changes", multiple=True, help="Dockerfile instruction to apply to the image")
@click.option("-m", "--message", help="Commit message for the imported image")
@click.option("--platform", help="Platform of the image (e.g. linux/amd64)")
@name_argument("FILE|-", "source")
@click.argument("reference", required=False, default="")
@click.pass_obj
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
