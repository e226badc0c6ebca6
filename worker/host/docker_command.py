"""Tells the `docker` that setup writes (shoal/install/docker_shim.py) from any other `docker` command."""

from __future__ import annotations

from pathlib import Path

SHIM_PATH = "usr/local/bin/docker"
# Every release recognizes its shim by this text.
SHIM_HEADER = "#!/bin/sh\n# Written by `shoald setup` for `docker -H ssh://...`. Removed by `shoald setup --remove`.\n"
CLIENT_FLAG = "--as-docker"
_COMMAND_DIRECTORIES = ("usr/local/sbin", "usr/local/bin", "usr/sbin", "usr/bin", "sbin", "bin", "snap/bin")


def is_shim(file: Path) -> bool:
    try:
        with file.open("rb") as content:
            return content.read(len(SHIM_HEADER)) == SHIM_HEADER.encode()
    except OSError:
        return False


def is_working_shim(file: Path) -> bool:
    return is_shim(file) and CLIENT_FLAG.encode() in file.read_bytes()


def has_command_for_docker(host: Path) -> bool:
    """Return whether the host has a `docker` that is not meant for Shoal. The working shim records that it is."""
    if is_working_shim(host / SHIM_PATH):
        return False
    commands = (host / directory / "docker" for directory in _COMMAND_DIRECTORIES)
    return any(command.is_file() and not is_shim(command) for command in commands)
