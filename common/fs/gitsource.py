"""Parses git URLs used as build contexts and builds the `git` commands that fetch them. It does not run the commands.

URLs use Docker's syntax, REPOSITORY#REFERENCE:DIRECTORY. The repository is git://…, ssh://…, user@host:…, github.com/… or
http(s)://….git, and the reference is a branch, tag, commit or any other git ref. The query form REPOSITORY?ref=…&subdir=… also
accepts branch, tag, checksum, submodules and keep-git-dir.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, unquote

from common.errors import InvalidArgument
from common.text.booleans import parse_bool
from common.text.git_addresses import is_scp_address

_PREFIXES = ("git://", "ssh://", "github.com/")
_HTTP_SCHEMES = ("http://", "https://")
_SHA256_LENGTH = 64  # hex digits
_COMMIT = re.compile("[0-9a-f]{7,64}")
_BOOLEAN_PARAMS = {"submodules": "submodules", "keep-git-dir": "keep_git"}
_STRING_PARAMS = {  # query parameter → (field, value prefix)
    "ref": ("reference", ""),
    "branch": ("reference", "refs/heads/"),
    "tag": ("reference", "refs/tags/"),
    "subdir": ("subdir", ""),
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
GIT_MISSING = "git is not installed: install it on the machine that fetches the repository"


class GitSource(NamedTuple):
    """Identifies a directory in a git repository.

    `reference` is empty for the default branch, and `subdir` for the root. `checksum` is a required prefix of the commit hash.
    `keep_git` keeps the .git directory.
    """

    url: str
    reference: str = ""
    subdir: str = ""
    checksum: str = ""
    submodules: bool = True
    keep_git: bool = False

    def with_checksum(self, checksum: str) -> GitSource:
        """Return a copy that requires this commit. The commit also becomes the default reference. Raises InvalidArgument."""
        if not _COMMIT.fullmatch(checksum):
            raise InvalidArgument(f"invalid commit {checksum!r} for {self.url}: expected a hexadecimal commit hash")
        return self._replace(checksum=checksum, reference=self.reference or checksum)


class GitLogin(NamedTuple):
    """Holds a URL without credentials, and those that it had."""

    url: str
    name: str = ""
    password: str = ""


def is_download_url(address: str) -> bool:
    """Return whether the URL points to a download (an archive or a Dockerfile) instead of a git repository."""
    return address.startswith(_HTTP_SCHEMES) and parse_git_url(address) is None


def parse_git_url(address: str) -> GitSource | None:
    """Parse a git URL, or return None if it is not one. Raises InvalidArgument for a reference that git would read as an option."""
    url, _, fragment = address.partition("#")
    query = ""
    if not is_scp_address(url):
        url, _, query = url.partition("?")
        if not (url.startswith(_PREFIXES) or (url.startswith(_HTTP_SCHEMES) and url.endswith(".git"))):
            return None
    if url.startswith("github.com/"):
        url = f"https://{url}"
    reference, _, subdir = fragment.partition(":")
    source = _with_query(GitSource(url, reference, subdir.strip("/")), query, address)
    if source.reference.startswith("-") or any(c.isspace() for c in source.reference):
        raise InvalidArgument(
            f"invalid git reference {source.reference!r} in {address!r}: expected URL#REFERENCE:DIRECTORY"
        )
    return source


def normalize_git_url(address: str) -> str:
    """Return a repository URL in the form that git accepts, without the user name of an HTTP URL, which can be a token.

    Raises InvalidArgument if it is invalid or has a password.
    """
    url = f"https://{address}" if address.startswith("github.com/") else address
    is_supported = url.startswith((*_PREFIXES, *_HTTP_SCHEMES)) or is_scp_address(url)
    if not is_supported or not url.isprintable() or " " in url:
        raise InvalidArgument(
            f"invalid git URL {address!r}: use https://…, http://…, git://…, ssh://… or USER@HOST:PATH"
        )
    if ":" in _read_userinfo(url):
        raise InvalidArgument(
            f"git URL {url} must not contain credentials: store the token in a secret and reference that instead"
        )
    return split_git_login(url).url


def split_git_login(url: str) -> GitLogin:
    """Split the user name and password off an HTTP URL, because every local user can read git's arguments."""
    userinfo = _read_userinfo(url)
    if not userinfo or not url.startswith(_HTTP_SCHEMES):
        return GitLogin(url)
    name, _, password = userinfo.partition(":")
    return GitLogin(url.replace(f"{userinfo}@", "", 1), unquote(name), unquote(password))


def _read_userinfo(url: str) -> str:
    return url.partition("://")[2].partition("/")[0].rpartition("@")[0]


def _with_query(source: GitSource, query: str, address: str) -> GitSource:
    for name, value in parse_qsl(query, keep_blank_values=True):
        if name in _BOOLEAN_PARAMS and (enabled := parse_bool(value, empty=True)) is not None:
            flag: dict[str, Any] = {_BOOLEAN_PARAMS[name]: enabled}
            source = source._replace(**flag)
            continue
        field, prefix = _STRING_PARAMS.get(name, ("", ""))
        if not (field and value):
            raise InvalidArgument(f"invalid query parameter {name}={value} in {address!r}: use ?ref=…&subdir=…")
        value = prefix + value.removeprefix(prefix) if field == "reference" else value.strip("/")
        if getattr(source, field) not in ("", value):
            raise InvalidArgument(
                f"conflicting values for {name} in {address!r}: {getattr(source, field)!r} and {value!r}"
            )
        change: dict[str, Any] = {field: value}
        source = source._replace(**change)
    return source.with_checksum(source.checksum) if source.checksum else source


def ls_remote_command(source: GitSource, directory: Path) -> list[str]:
    """Build the command that lists the commits at the reference and at HEAD. git runs in the empty `directory`."""
    return ["git", "-C", str(directory), "ls-remote", source.url, source.reference or "HEAD", "HEAD"]


def git_fetch_commands(source: GitSource, checkout: Path, remote_refs: str, *, full_history: bool) -> list[list[str]]:
    """Build the commands that fetch the source, to be run in order.

    `remote_refs` is the output of ls-remote, whose hash length shows whether the repository uses SHA-1 or SHA-256. `full_history` is
    for servers that do not support shallow fetches.
    """
    git = ["git", "-C", str(checkout), "-c", "advice.detachedHead=false"]
    reference = source.reference or "HEAD"
    hash_args = ["--object-format=sha256"] if len(remote_refs.partition("\t")[0]) == _SHA256_LENGTH else []
    commands = [[*git, "init", "-q", *hash_args], [*git, "remote", "add", "origin", source.url]]
    if not full_history:
        commands.append([*git, "fetch", "-q", "--depth", "1", "origin", reference])
        commands.append([*git, "checkout", "-q", "FETCH_HEAD"])
    else:
        commands.append(
            [*git, "fetch", "-q", "--tags", "--update-head-ok", "origin", "HEAD", "+refs/heads/*:refs/heads/*"]
        )
        commands.append([*git, "checkout", "-q", "--detach", reference if source.reference else "FETCH_HEAD"])
    if source.submodules:
        commands.append([*git, "submodule", "-q", "update", "--init", "--recursive", "--depth", "1"])
    return commands


def verify_checkout_commit(source: GitSource, checkout: Path) -> None:
    """Raise InvalidArgument if the checked-out commit does not match the source's checksum."""
    commit = (checkout / ".git" / "HEAD").read_text().strip()
    if not commit.startswith(source.checksum):
        raise InvalidArgument(
            f"checksum mismatch for {source.url}: {source.reference!r} is at commit {commit}, expected {source.checksum}"
        )


def user_git_environment(environment: Mapping[str, str] = os.environ) -> dict[str, str]:
    """Return an environment that uses the user's own keys and git config but never prompts for a password."""
    return {**environment, "GIT_TERMINAL_PROMPT": "0"}


def isolated_git_environment(environment: Mapping[str, str] = os.environ) -> dict[str, str]:
    """Return an environment without the host's keys, credentials or git config, for fetching untrusted URLs and submodules."""
    inherited = {name: value for name, value in environment.items() if name.upper() in _INHERITED_VARIABLES}
    no_config = {"HOME": "/nonexistent", "GIT_CONFIG_GLOBAL": "/dev/null", "GIT_CONFIG_NOSYSTEM": "1"}
    return {**inherited, **no_config, "GIT_TERMINAL_PROMPT": "0", "GIT_ALLOW_PROTOCOL": "git:http:https"}


def uses_ssh(source: GitSource) -> bool:
    return source.url.startswith("ssh://") or is_scp_address(source.url)


def git_context_directory(source: GitSource, checkout: Path) -> Path:
    """Return the context directory in the checkout. Raises InvalidArgument if it is missing or outside the repository."""
    root = checkout.resolve()
    directory = (root / source.subdir).resolve()
    if not (directory.is_dir() and directory.is_relative_to(root)):
        raise InvalidArgument(f"{source.subdir!r} is not a directory in {source.url}")
    return directory
