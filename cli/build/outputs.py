"""Parses the `--output` values of a build as buildx does, and writes the built files to the client's machine."""

from __future__ import annotations

import os
import sys
from typing import IO, NamedTuple

from cli.api.errors import CliError
from cli.show.files import read_chunks
from common.notation.fields import parse_bool_field, parse_csv_options

STDOUT = "-"


class ImageOutput(NamedTuple):
    """Keeps the image on the node. `names` apply only if the build has no --tag."""

    names: tuple[str, ...] = ()
    push: bool = False


class FileOutput(NamedTuple):
    destination: str
    is_archive: bool


def parse_output(text: str) -> ImageOutput | FileOutput:
    """Parse DIRECTORY, - or type=TYPE,KEY=VALUE. Like Docker, ignore the keys of other exporters. Raises ValueError."""
    fields = dict(parse_csv_options(text))
    if "," not in text and not text.startswith("type="):
        fields = {"type": "tar" if text == STDOUT else "local", "dest": text}
    kind = fields.get("type")
    destination = fields.get("dest")

    if kind == "local":
        return _parse_directory_output(destination)
    if kind == "tar":
        return _parse_archive_output(destination or STDOUT)
    if kind not in ("docker", "image", "registry"):
        raise ValueError(f"unsupported output {text!r}: use type=local, tar, docker, image or registry")
    if destination:
        raise ValueError(f"unsupported output {text!r}: build with --tag, and then write the image with `shoal save`")
    names = (fields.get("name") or "").split(",")
    push = kind == "registry" or parse_bool_field("push", fields.get("push", "false"))
    if parse_bool_field("push-by-digest", fields.get("push-by-digest", "false")):
        raise ValueError("push-by-digest is not supported: push a tag instead")
    return ImageOutput(tuple(filter(None, names)), push)


def _parse_directory_output(destination: str | None) -> FileOutput:
    if not destination or destination == STDOUT:
        raise ValueError("type=local requires dest=DIRECTORY")
    if os.path.isfile(destination):
        raise ValueError(f"{destination} is a file: name a directory, or use type=tar,dest=FILE")
    return FileOutput(destination, is_archive=False)


def _parse_archive_output(destination: str) -> FileOutput:
    if destination == STDOUT and sys.stdout.isatty():
        raise ValueError("cannot write an archive to a terminal: redirect the output, or use type=tar,dest=FILE")
    if destination != STDOUT and os.path.isdir(destination):
        raise ValueError(f"{destination} is a directory: name a file, or use type=local")
    return FileOutput(destination, is_archive=True)


def write_file_output(output: FileOutput, archive: IO[bytes]) -> None:
    """Write the tar `archive`, or extract it next to the directory's other files. Raises CliError."""
    archive.seek(0)
    if output.destination == STDOUT:
        sys.stdout.buffer.writelines(read_chunks(archive))
        return
    try:
        if output.is_archive:
            _save_archive(archive, output.destination)
        else:
            _extract_archive(archive, output.destination)
    except OSError as error:
        raise CliError(f"cannot write {output.destination}: {error.strerror or error}") from None


def _save_archive(archive: IO[bytes], path: str) -> None:
    os.makedirs(os.path.dirname(path) or ".", exist_ok=True)
    with open(path, "wb") as file:
        file.writelines(read_chunks(archive))


def _extract_archive(archive: IO[bytes], directory: str) -> None:
    from cli.copy.paths import CopyDestination
    from cli.copy.unpack import extract_tar

    os.makedirs(directory, exist_ok=True)
    extract_tar(
        read_chunks(archive),
        CopyDestination(directory, ""),
        has_root=False,
        select=lambda member: not (member.ischr() or member.isblk()),
    )
