"""A build context in a git repository: which address means one, and the `git` commands that fetch it. Pure.

Addresses are Docker's: REPOSITORY#REFERENCE:FOLDER, where the repository is git://…, ssh://…, git@host:…, github.com/… or
http(s)://….git; the reference is a branch, tag, commit or any other name of git's. The same can stand in a query, with more:
REPOSITORY?ref=…&subdir=… (also branch, tag, checksum, submodules, keep-git-dir).
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qsl

from common.errors import InvalidArgument

_PREFIXES = ("git://", "ssh://", "git@", "github.com/")
_HTTP_SCHEMES = ("http://", "https://")
_SHA256_LENGTH = 64  # digits
_COMMIT = re.compile("[0-9a-f]{7,64}")
_BOOLEANS = {"": True, "true": True, "1": True, "false": False, "0": False}
_BOOLEAN_PARAMS = {"submodules": "submodules", "keep-git-dir": "keep_git"}
_STRING_PARAMS = {  # the field, and what a value of it begins with
    "ref": ("reference", ""),
    "branch": ("reference", "refs/heads/"),
    "tag": ("reference", "refs/tags/"),
    "subdir": ("folder", ""),
    "checksum": ("checksum", ""),
    "commit": ("checksum", ""),
}
_INHERITED_VARIABLES = {
    "PATH",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
    "NO_PROXY",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "GIT_SSL_CAINFO",
}
GIT_MISSING = "a git repository is fetched by the command `git`: install git on the machine that fetches it"


class GitSource(NamedTuple):
    """`reference` is empty for the repository's default branch, `folder` for its top.

    `checksum`: how the commit's name has to begin. `keep_git`: with git's own folder.
    """

    url: str
    reference: str = ""
    folder: str = ""
    checksum: str = ""
    submodules: bool = True
    keep_git: bool = False

    def with_checksum(self, checksum: str) -> GitSource:
        """Without a reference the commit itself is fetched. Raises InvalidArgument."""
        if not _COMMIT.fullmatch(checksum):
            raise InvalidArgument(f"{checksum!r} is no commit of {self.url}: give its hexadecimal name")
        return self._replace(checksum=checksum, reference=self.reference or checksum)


def is_download_url(address: str) -> bool:
    """Whether it is an address to download from (an archive, or a Dockerfile)."""
    return address.startswith(_HTTP_SCHEMES) and parse_git(address) is None


def parse_git(address: str) -> GitSource | None:
    """None where the address means no repository. Raises InvalidArgument for a reference that git would take for an option."""
    url, _, fragment = address.partition("#")
    url, _, query = (url, "", "") if url.startswith("git@") else url.partition("?")
    if not (url.startswith(_PREFIXES) or (url.startswith(_HTTP_SCHEMES) and url.endswith(".git"))):
        return None
    if url.startswith("github.com/"):
        url = f"https://{url}"
    reference, _, folder = fragment.partition(":")
    source = _with_query(GitSource(url, reference, folder.strip("/")), query, address)
    if source.reference.startswith("-") or any(c.isspace() for c in source.reference):
        raise InvalidArgument(f"invalid git reference {source.reference!r} in {address!r}: write URL#REFERENCE:FOLDER")
    return source


def normalize_git_url(address: str) -> str:
    """An address that can only mean a repository, as git takes it. Raises InvalidArgument, also where there is an account in it."""
    url = f"https://{address}" if address.startswith("github.com/") else address
    if not url.startswith((*_PREFIXES, *_HTTP_SCHEMES)) or not url.isprintable() or " " in url:
        raise InvalidArgument(
            f"{address!r} is no address of a git repository: write https://…, http://…, git://…, ssh://… or git@HOST:PATH"
        )
    account, at, _ = url.partition("://")[2].partition("/")[0].rpartition("@")
    if at and (url.startswith(_HTTP_SCHEMES) or ":" in account):
        raise InvalidArgument(f"there is an account in the address {url}: keep its token in a secret, and name that")
    return url


def _with_query(source: GitSource, query: str, address: str) -> GitSource:
    for name, value in parse_qsl(query, keep_blank_values=True):
        if name in _BOOLEAN_PARAMS and value.lower() in _BOOLEANS:
            switch: dict[str, Any] = {_BOOLEAN_PARAMS[name]: _BOOLEANS[value.lower()]}
            source = source._replace(**switch)
            continue
        field, prefix = _STRING_PARAMS.get(name, ("", ""))
        if not (field and value):
            raise InvalidArgument(
                f"{name}={value} in {address!r} means nothing for a repository: write ?ref=…&subdir=…"
            )
        value = prefix + value.removeprefix(prefix) if field == "reference" else value.strip("/")
        if getattr(source, field) not in ("", value):
            raise InvalidArgument(f"{address!r} names two of {name}: {getattr(source, field)!r} and {value!r}")
        change: dict[str, Any] = {field: value}
        source = source._replace(**change)
    return source.with_checksum(source.checksum) if source.checksum else source


def ls_remote_command(source: GitSource, folder: Path) -> list[str]:
    """Says which commits the repository has at the source's reference and at its HEAD. `folder`: an empty one, whose settings count."""
    return ["git", "-C", str(folder), "ls-remote", source.url, source.reference or "HEAD", "HEAD"]


def fetch_commands(source: GitSource, into: Path, listed: str, *, whole: bool) -> list[list[str]]:
    """To be run one after the other. `listed`: what the repository said of its commits; SHA-256 names are longer than SHA-1's, and a
    repository knows one kind. `whole`: with all history, for servers that give no single commit."""
    git = ["git", "-C", str(into), "-c", "advice.detachedHead=false"]
    reference = source.reference or "HEAD"
    kind = ["--object-format=sha256"] if len(listed.partition("\t")[0]) == _SHA256_LENGTH else []
    begin = [[*git, "init", "-q", *kind], [*git, "remote", "add", "origin", source.url]]
    if not whole:
        begin.append([*git, "fetch", "-q", "--depth", "1", "origin", reference])
        begin.append([*git, "checkout", "-q", "FETCH_HEAD"])
    else:
        begin.append(
            [*git, "fetch", "-q", "--tags", "--update-head-ok", "origin", "HEAD", "+refs/heads/*:refs/heads/*"]
        )
        begin.append([*git, "checkout", "-q", "--detach", reference if source.reference else "FETCH_HEAD"])
    if source.submodules:
        begin.append([*git, "submodule", "-q", "update", "--init", "--recursive", "--depth", "1"])
    return begin


def check_commit(source: GitSource, into: Path) -> None:
    """Raises InvalidArgument where another commit was checked out than the address wants."""
    found = (into / ".git" / "HEAD").read_text().strip()
    if not found.startswith(source.checksum):
        raise InvalidArgument(f"{source.url} has the commit {found} at {source.reference!r}, not {source.checksum}")


def user_git_environment(environment: Mapping[str, str] = os.environ) -> dict[str, str]:
    """For who fetches by the own keys and settings. Nobody is asked for a password."""
    return {**environment, "GIT_TERMINAL_PROMPT": "0"}


def isolated_git_environment(environment: Mapping[str, str] = os.environ) -> dict[str, str]:
    """For a daemon, which fetches what others name, submodules too: without any keys, accounts or settings of the machine's."""
    kept = {name: value for name, value in environment.items() if name.upper() in _INHERITED_VARIABLES}
    nothing = {"HOME": "/nonexistent", "GIT_CONFIG_GLOBAL": "/dev/null", "GIT_CONFIG_NOSYSTEM": "1"}
    return {**kept, **nothing, "GIT_TERMINAL_PROMPT": "0", "GIT_ALLOW_PROTOCOL": "git:http:https"}


def uses_ssh(source: GitSource) -> bool:
    """Whether the repository is at an address of SSH."""
    return source.url.startswith(("ssh://", "git@"))


def context_directory(source: GitSource, into: Path) -> Path:
    """The context's folder in what was fetched. Raises InvalidArgument where it is none, or leads out of the repository."""
    top = into.resolve()
    found = (top / source.folder).resolve()
    if not (found.is_dir() and found.is_relative_to(top)):
        raise InvalidArgument(f"{source.folder!r} is no folder of {source.url}")
    return found
