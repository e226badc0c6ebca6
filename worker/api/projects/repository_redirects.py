"""Follows the HTTP redirects of a repository in place of git, which would send the token to every redirect's target."""

from __future__ import annotations

import re
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urljoin, urlsplit

from common.errors import InvalidArgument
from common.fs.gitsource import GitSource, isolated_git_environment
from worker.builder.gitclone import git_auth_token_env, resolve_remote_commit

_MAX_REDIRECTS = 10
_REFS_PATH = "/info/refs?service=git-upload-pack"
_DEFAULT_PORTS = {"http": 80, "https": 443}
_REDIRECT_ERROR = re.compile(r"returned error: 30[12378]")
_LOCATION_HEADER = re.compile(r"<= Recv header: location: *(\S+)", re.IGNORECASE)


class LocatedRepository(NamedTuple):
    """Holds a repository's final address and latest commit. `token` is empty if that address is on another server."""

    source: GitSource
    token: bytes
    commit: str


def token_environment(source: GitSource, token: bytes) -> dict[str, str]:
    """Return the environment in which git sends the token and follows no redirect."""
    no_redirects = {"GIT_CONFIG_COUNT": "2", "GIT_CONFIG_KEY_1": "http.followRedirects", "GIT_CONFIG_VALUE_1": "false"}
    return isolated_git_environment() | git_auth_token_env(source, token) | no_redirects


async def locate_repository(source: GitSource, token: bytes, directory: Path) -> LocatedRepository:
    """Poll the repository, and send the token only to its own server. Raises InvalidArgument, Unsupported."""
    trace = directory.absolute() / "headers"  # git reports the target nowhere else, and it redacts the token here
    tracing = {"GIT_TRACE_CURL": str(trace), "GIT_TRACE_CURL_NO_DATA": "1"}
    for _ in range(_MAX_REDIRECTS):
        try:
            commit = await resolve_remote_commit(source, directory, token_environment(source, token) | tracing)
            return LocatedRepository(source, token, commit)
        except InvalidArgument as error:
            if not _REDIRECT_ERROR.search(error.message):
                raise
            target = _read_redirect_target(source.url, trace.read_text(errors="replace"))
        finally:
            trace.unlink(missing_ok=True)

        if not is_same_server(source.url, target):
            return await _locate_without_token(source, target, directory)
        source = source._replace(url=target)
    raise InvalidArgument(f"{source.url} redirects too many times: check the repository's URL")


def is_same_server(url: str, target: str) -> bool:
    """Return whether both URLs have the same origin, or `target` only upgrades from HTTP to HTTPS."""
    try:
        before = _origin_of(url)
        after = _origin_of(target)
    except ValueError:
        return False
    host = before[1]
    return before == after or (before == ("http", host, 80) and after == ("https", host, 443))


def _origin_of(url: str) -> tuple[str, str, int | None]:
    parts = urlsplit(url)
    # The text is compared with any user name, because curl could find another host in it than Python does.
    host = parts.netloc.lower().removesuffix(f":{parts.port}")
    return parts.scheme, host, parts.port or _DEFAULT_PORTS.get(parts.scheme)


def _read_redirect_target(url: str, trace: str) -> str:
    locations: list[str] = _LOCATION_HEADER.findall(trace)
    try:
        target = urljoin(url.rstrip("/") + _REFS_PATH, locations[-1])
    except (IndexError, ValueError):
        target = ""
    if not target.startswith(("http://", "https://")) or not target.endswith(_REFS_PATH):
        raise InvalidArgument(f"{url} redirects to a page that is not a repository: check the URL and the token")
    return target.removesuffix(_REFS_PATH)


async def _locate_without_token(source: GitSource, target: str, directory: Path) -> LocatedRepository:
    moved = source._replace(url=target)
    try:
        return LocatedRepository(moved, b"", await resolve_remote_commit(moved, directory, isolated_git_environment()))
    except InvalidArgument as error:
        if error.field:
            raise
        raise InvalidArgument(
            f"{source.url} redirects to {target}, which cannot be read without the token: a token is never sent to "
            "another server, so follow that URL with its own --secret if you trust it"
        ) from None
