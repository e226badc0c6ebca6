"""Recognizes and compares the addresses of Git repositories."""

from __future__ import annotations

import os
import re

# Neither name may start with a hyphen, which ssh would read as an option. NAME@sha256:… is an image or a file named after one.
_SCP_ADDRESS = re.compile(r"git@|\w[\w.-]*@(?!sha256:)(\w[\w.-]*|\[[0-9A-Fa-f:.]+\]):", re.ASCII)
_REMOTE_URL = re.compile(r"[\w+]+://(?:[^/]*@)?(?P<host>[^/:]+)(?::\d+)?/(?P<path>.*)")
_REMOTE_SCP_ADDRESS = re.compile(r"(?:[^/]*@)?(?P<host>[^/:]{2,}):(?!//)(?P<path>.*)")


def is_scp_address(address: str) -> bool:
    """Return whether the address has the form USER@HOST:PATH. As in Docker, anything that starts with git@ counts."""
    return _SCP_ADDRESS.match(address) is not None


def normalize_remote(remote: str) -> str:
    """Return the same text for a repository's SSH and HTTPS addresses, with any credentials."""
    if match := _REMOTE_URL.fullmatch(remote) or _REMOTE_SCP_ADDRESS.fullmatch(remote):
        location = f"{match['host']}/{match['path'].strip('/')}".lower()
    else:
        location = os.path.realpath(remote.removeprefix("file://"))
    return location.removesuffix(".git").rstrip("/")


def is_same_repository(first: str, second: str) -> bool:
    """Compare two normalized remotes by path, because a server has many names: SSH aliases, and the internal one that CI jobs use."""
    return first.partition("/")[2] == second.partition("/")[2]
