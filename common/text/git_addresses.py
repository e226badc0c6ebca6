"""Recognizes and compares the addresses of Git repositories."""

from __future__ import annotations

import os
import re

# Neither name may start with a hyphen, which ssh would read as an option. NAME@sha256:… is an image or a file named after one.
_SCP_ADDRESS = re.compile(r"git@|\w[\w.-]*@(?!sha256:)(\w[\w.-]*|\[[0-9A-Fa-f:.]+\]):", re.ASCII)
_REMOTE_URL = re.compile(r"[\w+]+://(?:[^/]*@)?(?P<host>[^/:]+)(?::\d+)?/(?P<path>.*)")
_REMOTE_SCP_ADDRESS = re.compile(r"(?:[^/]*@)?(?P<host>[^/:]{2,}):(?!//)(?P<path>.*)")

# These servers have different paths for SSH and HTTPS. The groups are the parts that identify the repository.
_SERVER_LAYOUTS = [
    re.compile(r"[^/]+/v3/([^/]+)/([^/]+)/([^/]+)"),  # Azure DevOps, SSH
    re.compile(r"([^/.]+)\.visualstudio\.com/(?:defaultcollection/)?([^/]+)/_git/([^/]+)"),  # its former address
    re.compile(r"[^/]+/([^/]+)/([^/]+)/_git/([^/]+)"),  # Azure DevOps, HTTPS
    re.compile(r"[^/]+/(?:[^/]+/)?scm/([^/]+)/([^/]+)"),  # Bitbucket Server, HTTPS
]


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
    return not _list_paths(first).isdisjoint(_list_paths(second))


def _list_paths(remote: str) -> set[str]:
    matches = filter(None, (layout.fullmatch(remote) for layout in _SERVER_LAYOUTS))
    return {remote.partition("/")[2], *("/".join(match.groups()) for match in matches)}
