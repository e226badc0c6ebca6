"""Provides Docker's socket path on a host without Docker.

The daemon binds a second API socket, and hard-links it to Docker's path. A symlink would dangle in a container that mounts the
directory. The socket's own name records who owns Docker's path: it is Shoal's exactly as long as both name the same file.

dockerd and systemd's docker.socket unlink an existing file before they bind, so a Docker that is installed later takes the path over.
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from pathlib import Path

from worker.host.docker_command import has_command_for_docker
from worker.host.docker_roots import find_docker_roots

_DOCKER_PATH = "run/docker.sock"
_OWN_PATH = "run/shoal-docker.sock"  # in the same directory, because a hard link cannot cross mounts
_DOCKER_FILES = (
    "usr/bin/dockerd",
    "usr/sbin/dockerd",
    "usr/local/bin/dockerd",
    "snap/docker/current",
    "etc/systemd/system/docker.service",
    "usr/lib/systemd/system/docker.service",
)


class DockerSocketPath:
    """Manages /run/docker.sock on the host whose root directory is `host`. All methods block."""

    def __init__(self, host: Path = Path("/")) -> None:
        self.path = host / _DOCKER_PATH
        self.own_path = host / _OWN_PATH
        self._host = host

    def is_shoals(self) -> bool:
        try:
            return os.path.samestat(self.path.lstat(), self.own_path.lstat())
        except OSError:
            return False

    def belongs_to_docker(self) -> bool:
        """A stopped Docker counts, so that a container's engine does not depend on which daemon starts first."""
        if os.path.lexists(self.path) and not self.path.is_dir() and not self.is_shoals():
            return True
        if any(_is_present(self._host / file) for file in _DOCKER_FILES):
            return True

        # Data outlives an uninstalled Docker. /run/docker shows that a dockerd has run since the boot, wherever it is installed.
        return (self._host / "run/docker").is_dir() and bool(find_docker_roots(self._host))

    def is_available(self) -> bool:
        """Docker's client counts even without its daemon: a forgotten `docker system prune` must not start to act on Shoal."""
        return not self.belongs_to_docker() and not has_command_for_docker(self._host)

    def claim(self, group: int | None, backlog: int) -> socket.socket:
        """Return a socket that listens at the path, for root and `group`. Raises OSError if the path is taken."""
        self.release()
        with suppress(FileNotFoundError, NotADirectoryError):
            self.path.rmdir()  # earlier releases created a directory for a container's mount

        listener = socket.socket(socket.AF_UNIX)
        try:
            listener.bind(str(self.own_path))
            self.own_path.chmod(0o600)  # no client can connect until the socket listens
            if group is not None:
                os.chown(self.own_path, -1, group)
                self.own_path.chmod(0o660)
            listener.listen(backlog)
            os.link(self.own_path, self.path)  # never replaces a file
        except OSError:
            listener.close()
            self.release()
            raise
        return listener

    def release(self) -> None:
        """Remove Shoal's socket, also that of a killed daemon. Docker's stays. Raises OSError."""
        if self.is_shoals():
            self.path.unlink(missing_ok=True)
        self.own_path.unlink(missing_ok=True)


def _is_present(path: Path) -> bool:
    """A masked unit, which links to /dev/null, can outlive its package."""
    return path.exists() and not path.is_char_device()
