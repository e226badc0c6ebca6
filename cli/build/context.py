"""Opens a build context from a directory, an archive, standard input, a git repository or a URL."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from itertools import chain
from pathlib import Path
from tempfile import TemporaryDirectory
from types import MappingProxyType
from typing import IO, NamedTuple

from cli.api.errors import CliError
from cli.build.directory import TAR_END, BuildContextDirectory, single_file_archive
from cli.build.git_login import hide_git_login, list_git_environments
from cli.show.files import read_chunks
from common.errors import InvalidArgument, ShoalError
from common.fs.gitsource import (
    GIT_MISSING,
    GitSource,
    git_context_directory,
    git_fetch_commands,
    is_download_url,
    ls_remote_command,
    parse_git_url,
    verify_checkout_commit,
)
from common.masking import mask_credentials

_COMPRESSION_MAGIC = (b"\x1f\x8b\x08", b"BZh", b"\xfd7zXZ\0", b"\x28\xb5\x2f\xfd")
_TAR_MAGIC = (257, b"ustar")
_SNIFF_SIZE = 512
_MAX_DOCKERFILE_SIZE = 16 << 20


class BuildContext(NamedTuple):
    """Holds a build context as a tar stream. `directory` is set only if the context is a single local directory."""

    body: Iterator[bytes]
    dockerfile: str
    directory: BuildContextDirectory | None = None


def open_build_context(
    location: str,
    dockerfile: str,
    stack: ExitStack,
    text: bytes | None = None,
    extra: Mapping[str, BuildContextDirectory] = MappingProxyType({}),
) -> BuildContext:
    """Open the build context at `location`. Raises CliError.

    `stack` owns the resources needed while the body is read. `text` is an inline Dockerfile. `extra` holds the additional contexts
    that are sent in the same archive, keyed by their path in the archive.
    """
    if location == "-" and dockerfile == "-":
        raise CliError("invalid argument: can't use stdin for both build context and dockerfile")
    if location == "-":
        return _context_from_stream(_require_piped_stdin("context"), dockerfile)
    if dockerfile == "-":
        text = _read_dockerfile(_require_piped_stdin("Dockerfile"))
    if os.path.isdir(location):
        directory = BuildContextDirectory(location, "" if text is not None else dockerfile, text)
        return _context_from_directory(directory, extra)._replace(directory=None if extra else directory)
    if checkout := clone_git_context(location, stack):
        return _context_from_directory(
            BuildContextDirectory(
                str(checkout), _dockerfile_in_repo(checkout, dockerfile) if text is None else "", text
            ),
            extra,
        )
    if text is not None or extra:
        what = "a Dockerfile outside the context requires" if text is not None else "additional build contexts require"
        raise CliError(f"{what} a directory or git repository as the main context")
    if is_download_url(location):
        return _context_from_stream(_download(location, stack), dockerfile)
    if os.path.isfile(location):
        return _context_from_archive(stack.enter_context(open(location, "rb")), location, dockerfile)
    raise CliError(f'unable to prepare context: path "{location}" not found')


def clone_git_context(location: str, stack: ExitStack) -> Path | None:
    """Clone `location` into a temporary directory owned by `stack`, or return None if it is not a git URL. Raises CliError."""
    if (source := _parse_git_source(location)) is None:
        return None
    return _clone(source, Path(stack.enter_context(TemporaryDirectory(prefix="shoal-build-"))))


def _context_from_directory(
    directory: BuildContextDirectory, extra: Mapping[str, BuildContextDirectory]
) -> BuildContext:
    parts = (context.tar_members(f"{name}/") for name, context in extra.items())
    return BuildContext(chain(directory.tar_members(), *parts, [TAR_END]), directory.dockerfile_name)


def _context_from_stream(file: IO[bytes], dockerfile: str) -> BuildContext:
    """Read a context from a stream that holds either an archive or a bare Dockerfile."""
    head = file.read(_SNIFF_SIZE)
    if not head:
        raise CliError("the build context is empty: expected a tar archive or a Dockerfile")
    if _is_archive(head):
        return BuildContext(chain([head], read_chunks(file)), dockerfile or "Dockerfile")
    if dockerfile:
        raise CliError("ambiguous Dockerfile source: both the context and -f are Dockerfiles")
    return BuildContext(single_file_archive("Dockerfile", _read_dockerfile(file, head)), "Dockerfile")


def _read_dockerfile(file: IO[bytes], head: bytes = b"") -> bytes:
    text = head + file.read(_MAX_DOCKERFILE_SIZE + 1 - len(head))
    if len(text) > _MAX_DOCKERFILE_SIZE:
        raise CliError(
            f"the Dockerfile is larger than {_MAX_DOCKERFILE_SIZE >> 20} MiB: "
            "move large content to files in the build context and COPY them"
        )
    return text


def _context_from_archive(file: IO[bytes], path: str, dockerfile: str) -> BuildContext:
    head = file.read(_SNIFF_SIZE)
    if not _is_archive(head):
        raise CliError(f"unable to prepare context: {path} is not a directory or a tar archive")
    return BuildContext(chain([head], read_chunks(file)), dockerfile or "Dockerfile")


def _is_archive(head: bytes) -> bool:
    offset, magic = _TAR_MAGIC
    return head.startswith(_COMPRESSION_MAGIC) or head[offset:].startswith(magic)


def _require_piped_stdin(what: str) -> IO[bytes]:
    if sys.stdin.isatty():
        raise CliError(f"cannot read the {what} from STDIN because it is a terminal: redirect a file or use a pipe")
    return sys.stdin.buffer


def _parse_git_source(location: str) -> GitSource | None:
    try:
        return parse_git_url(location)
    except InvalidArgument as error:
        raise CliError(error.message) from None


def _clone(source: GitSource, target: Path) -> Path:
    """Clone a repository and return the context directory."""
    login = hide_git_login(source.url)
    source = source._replace(url=login.url)
    try:
        for environment in list_git_environments(login):
            failure = _fetch(source, target, environment)
            if not failure:
                break
            _empty_directory(target)
        else:
            raise CliError(mask_credentials(f"unable to prepare context: fetching {source.url} failed: {failure}"))
        verify_checkout_commit(source, target)
        directory = git_context_directory(source, target)
    except InvalidArgument as error:
        raise CliError(f"unable to prepare context: {error.message}") from None
    if not source.keep_git:
        _empty_directory(target / ".git")
    return directory


def _fetch(source: GitSource, target: Path, environment: Mapping[str, str]) -> str:
    """Return the error message, or "". Falls back to a full fetch if a shallow one fails."""
    failure, refs = _run_git(ls_remote_command(source, target), environment)
    if not failure and _run_git_commands(git_fetch_commands(source, target, refs, full_history=False), environment):
        _empty_directory(target)
        failure = _run_git_commands(git_fetch_commands(source, target, refs, full_history=True), environment)
    return failure


def _run_git_commands(commands: list[list[str]], environment: Mapping[str, str]) -> str:
    """Run commands until one fails. Return its error message, or "" if all succeed."""
    return next(filter(None, (_run_git(command, environment)[0] for command in commands)), "")


def _run_git(command: list[str], environment: Mapping[str, str]) -> tuple[str, str]:
    """Run a git command and return (error message or "", stdout)."""
    try:
        result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise CliError(GIT_MISSING) from None
    failure = result.stderr.strip() or f"git exited with code {result.returncode}"
    return failure if result.returncode else "", result.stdout


def _empty_directory(directory: Path) -> None:
    for entry in list(directory.iterdir()):
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        else:
            entry.unlink()


def _dockerfile_in_repo(checkout: Path, dockerfile: str) -> str:
    """Resolve a Dockerfile path against the cloned context instead of the working directory."""
    return str(checkout / dockerfile) if dockerfile else ""


def _download(url: str, stack: ExitStack) -> IO[bytes]:
    """Download the URL to a temporary file, which is deleted when `stack` exits."""
    import asyncio

    from common.net.url_fetch import fetch_url

    file = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115

    async def copy_response() -> None:
        async with fetch_url(url, f"unable to prepare context: fetching {url} failed") as response:
            async for chunk in response.content.iter_any():
                file.write(chunk)

    try:
        asyncio.run(copy_response())
    except ShoalError as error:
        raise CliError(error.message) from None
    file.seek(0)
    return file
