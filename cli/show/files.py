"""Reads input from files or stdin, and saves response streams to files atomically."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import IO, BinaryIO

from cli.api.errors import CliError
from cli.api.response import DaemonResponse
from common.fs.textfiles import MAX_USER_FILE_SIZE, decode_text

CHUNK_SIZE = 256 * 1024


def save_stream(fetch: Callable[[], DaemonResponse], output: str) -> None:
    """Write a response body to the file `output`, or to stdout. A regular file appears only when it is complete."""
    if not output:
        if sys.stdout.isatty():
            raise CliError("cowardly refusing to save to a terminal. Use the -o flag or redirect")
        with fetch() as response:
            _write_chunks(response.chunks(), sys.stdout.buffer)
        return
    if os.path.isdir(output) or not os.path.isdir(os.path.dirname(output) or "."):
        raise CliError(f"invalid output path {output!r}: must be a file in an existing directory")
    if os.path.exists(output) and not os.path.isfile(output):
        with fetch() as response, open(output, "wb") as file:
            _write_chunks(response.chunks(), file)
        return
    _save_atomically(fetch, output)


def _save_atomically(fetch: Callable[[], DaemonResponse], output: str) -> None:
    temp_path = f"{output}.{os.getpid()}.part"
    try:
        with fetch() as response, open(temp_path, "wb") as file:
            _write_chunks(response.chunks(), file)
        os.replace(temp_path, output)
    except OSError as error:
        raise CliError(f"cannot write {output}: {error.strerror or error}") from None
    finally:
        with suppress(FileNotFoundError):
            os.unlink(temp_path)


def read_chunks(file: IO[bytes]) -> Iterator[bytes]:
    return iter(lambda: file.read(CHUNK_SIZE), b"")


def open_input(path: str, what: str) -> BinaryIO:
    """Open `path`, or stdin for "" and "-". Raises CliError if that fails or stdin is a terminal."""
    if path in ("", "-"):
        if sys.stdin.isatty():
            raise CliError(f"cannot read {what} from a terminal: specify a file or redirect STDIN")
        return sys.stdin.buffer
    try:
        return open(path, "rb")
    except OSError as error:
        raise CliError(f"cannot open {path}: {error.strerror or error}") from None


def read_input_bytes(path: str, what: str) -> bytes:
    """Read a small file, or stdin. Raises CliError as soon as the input exceeds MAX_USER_FILE_SIZE."""
    with open_input(path, what) as file:
        data = file.read(MAX_USER_FILE_SIZE + 1)
    if len(data) > MAX_USER_FILE_SIZE:
        raise CliError(f"cannot read {what}: file exceeds the {MAX_USER_FILE_SIZE >> 20} MiB limit")
    return data


def read_input_text(path: str, what: str, *, strip: bool = True) -> str:
    """Return a file's text, by default without surrounding whitespace. Raises CliError."""
    try:
        text = decode_text(read_input_bytes(path, what))
        return text.strip() if strip else text
    except ValueError as error:
        raise CliError(f"cannot read {what}: {error}") from None


def read_stdin_text() -> str:
    try:
        return decode_text(sys.stdin.buffer.read(MAX_USER_FILE_SIZE + 1))
    except ValueError as error:
        raise CliError(f"cannot read standard input: {error}") from None


def _write_chunks(chunks: Iterator[bytes], file: BinaryIO) -> None:
    for chunk in chunks:
        file.write(chunk)
    file.flush()
