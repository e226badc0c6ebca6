"""How long a build of five steps of `RUN true` takes, made anew and from the cache, beside dockerd's.

From the cache most of the time is the client's. The floors say how much: Docker's client against a server that answers at once, and
buildx doing nothing but tell its version. `build_cached_api_ms` is without any client's start.
"""

from __future__ import annotations

import socketserver
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler
from itertools import count
from pathlib import Path

from bench.builds import Clients, beside, clients, has_plugin
from bench.figure import Figure, medians
from bench.peers import Peer, docker, shoal
from tests.harness.images import layer

ROUNDS, CACHED_ROUNDS = 7, 31
_FILES = {"Dockerfile": b"FROM busybox\nARG number\nCOPY file /\n" + b"RUN true\n" * 5, "file": b"content"}
_numbers = count()


def main() -> list[Figure]:
    with clients() as run, shoal() as (ours, _), docker() as theirs:
        for name, content in _FILES.items():
            (run.folder / name).write_bytes(content)
        peers = [ours] + ([theirs] if theirs else [])
        return [*_classic(run, peers), _by_api(peers), *(_buildx(run, peers) if has_plugin("buildx") else ())]


def _words(number: object = "warm") -> tuple[str, ...]:
    """Another `number` is another build."""
    return "build", "-q", "--build-arg", f"number={number}", "."


def _classic(run: Clients, peers: list[Peer]) -> list[Figure]:
    urls = [peer.url for peer in peers]
    for url in urls:
        run.classic(url, *_words())
    new, *their_new = medians(ROUNDS, *(lambda url=url: run.classic(url, *_words(next(_numbers))) for url in urls))
    with _answering_at_once(run.folder.with_name("floor.sock")) as nobody:
        floor, cached, *theirs = medians(
            CACHED_ROUNDS, *(partial(run.classic, url, *_words()) for url in (nobody, *urls))
        )
    return [
        beside("build_uncached_ms", new, "docker", their_new),
        beside("build_cached_ms", cached, "docker", theirs),
        beside("build_cached_floor_ms", floor, "docker", theirs),
    ]


def _by_api(peers: list[Peer]) -> Figure:
    archive = layer(_FILES)

    def build(peer: Peer) -> float:
        begin = time.perf_counter()
        peer.client.build(archive)
        return (time.perf_counter() - begin) * 1000

    for peer in peers:
        build(peer)
    ours, *theirs = medians(CACHED_ROUNDS, *(partial(build, peer) for peer in peers))
    return beside("build_cached_api_ms", ours, "docker", theirs)


def _buildx(run: Clients, peers: list[Peer]) -> list[Figure]:
    url = peers[0].url
    builds = [partial(run.shoal, url, *_words()), *(partial(run.docker, peer.url, *_words()) for peer in peers)]
    for build in builds:
        build()
    floor, own, cached, *theirs = medians(CACHED_ROUNDS, partial(run.docker, url, "buildx", "version"), *builds)
    return [
        beside("buildx_cached_ms", cached, "BuildKit", theirs),
        beside("buildx_cached_floor_ms", floor, "BuildKit", theirs),
        beside("shoal_build_cached_ms", own, "BuildKit", theirs),
    ]


class _AtOnce(BaseHTTPRequestHandler):
    """Reads a context, and names an image."""

    protocol_version = "HTTP/1.1"

    def do_HEAD(self) -> None:
        self._answer(b"")

    def do_POST(self) -> None:
        while size := int(self.rfile.readline(), 16):
            self.rfile.read(size + 2)
        self.rfile.readline()
        self._answer(b'{"stream": "sha256:%b\\n"}\n' % (b"0" * 64))

    def _answer(self, body: bytes) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nApi-Version: 1.45\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))


@contextmanager
def _answering_at_once(socket: Path) -> Iterator[str]:
    with socketserver.ThreadingUnixStreamServer(str(socket), _AtOnce) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"unix://{socket}"
        finally:
            server.shutdown()
