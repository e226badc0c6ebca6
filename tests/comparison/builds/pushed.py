"""Pushes a built image, runs it under Docker, and compares the files that the container sees with those that were built."""

import socket
import socketserver
import tarfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from tests.comparison.builds.results import Build, Mismatch
from tests.harness.daemon import Daemon
from tests.harness.machine import run_in_netns

_REGISTRY_ADDRESS = ("127.0.0.1", 5000)
_MOUNTED_PATHS = {"/dev", "/proc", "/sys", "/etc/hostname", "/etc/hosts", "/etc/resolv.conf"}
_RUN_FLAGS = ("--rm", "--network=none", "--no-healthcheck", "--user=0", "--workdir=/", "--entrypoint=/bin/find")
_FIND_ARGUMENTS = ("/", "-xdev", "-exec", "/bin/stat", "-c", "%a %u %g %Y %n", "{}", "+")


def compare_pushed_image(shoal: Daemon, docker: Daemon, name: str, build: Build) -> list[Mismatch]:
    """Compare modes, owners and times. `build` describes the image localhost/NAME on `shoal`."""
    image = f"localhost:5000/{name}"
    shoal.call_api(f"/images/localhost/{name}/tag", "POST", repo=image, tag="latest")
    shoal.docker("push", image)
    listing = docker.docker("run", "--pull=always", *_RUN_FLAGS, image, *_FIND_ARGUMENTS)
    docker.docker("rmi", image)

    pairs = []
    missing = build.files.keys() - _MOUNTED_PATHS
    for line in listing.splitlines():
        mode, uid, gid, mtime, path = line.split(" ", 4)
        if path not in missing:
            continue
        missing.remove(path)
        file = build.files[path]
        pairs.append(Mismatch("mode", path, file.mode, int(mode, 8)))
        pairs.append(Mismatch("owner", path, file.owner, (int(uid), int(gid))))
        if file.kind != tarfile.DIRTYPE:
            pairs.append(Mismatch("time", path, build.mtimes[path], int(mtime)))
    pairs += (Mismatch("exists", path, True, False) for path in sorted(missing))
    return [pair for pair in pairs if pair.expected != pair.actual]


@contextmanager
def forward_registry(shoal: Daemon, docker: Daemon) -> Iterator[None]:
    """Make Shoal's registry reachable at localhost:5000 in Docker's network namespace."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            connect = partial(socket.create_connection, _REGISTRY_ADDRESS)
            with run_in_netns(Path("/run/netns", shoal.netns), connect) as registry:
                threading.Thread(target=_copy_stream, args=(self.request, registry), daemon=True).start()
                _copy_stream(registry, self.request)

    create_server = partial(socketserver.ThreadingTCPServer, _REGISTRY_ADDRESS, Handler)
    with run_in_netns(Path("/run/netns", docker.netns), create_server) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


def _copy_stream(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):  # either side may close first
        while data := source.recv(1 << 16):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
