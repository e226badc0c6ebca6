"""Measures a build of five `RUN true` steps, uncached and cached, compared with dockerd.

A cached build is dominated by the client. The floor results show by how much: Docker's client against a stub server, and `buildx
version`. `build_cached_api_ms` excludes client startup.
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

from bench.build_clients import BuildClients, build_clients, comparison_ms, has_plugin
from bench.daemons import BenchDaemon, run_dockerd, run_shoald
from bench.figure import BenchResult, interleaved_medians
from tests.harness.images import layer

ROUNDS, CACHED_ROUNDS = 7, 31
_FILES = {"Dockerfile": b"FROM busybox\nARG number\nCOPY file /\n" + b"RUN true\n" * 5, "file": b"content"}
_build_counter = count()


def main() -> Iterator[BenchResult]:
    with build_clients() as run, run_shoald() as (ours, _), run_dockerd() as theirs:
        for name, content in _FILES.items():
            (run.project_dir / name).write_bytes(content)
        peers = [ours] + ([theirs] if theirs else [])
        yield from _measure_classic(run, peers)
        yield _measure_api(peers)
        if has_plugin("buildx"):
            yield from _measure_buildx(run, peers)


def _build_args(number: object = "warm") -> tuple[str, ...]:
    """Return the build arguments. A new `number` causes a cache miss."""
    return "build", "-q", "--build-arg", f"number={number}", "."


def _measure_classic(run: BuildClients, peers: list[BenchDaemon]) -> list[BenchResult]:
    urls = [peer.url for peer in peers]
    for url in urls:
        run.time_classic(url, *_build_args())
    new, *their_new = interleaved_medians(
        ROUNDS, *(lambda url=url: run.time_classic(url, *_build_args(next(_build_counter))) for url in urls)
    )
    with _stub_server(run.project_dir.with_name("floor.sock")) as stub_url:
        floor, cached, *theirs = interleaved_medians(
            CACHED_ROUNDS, *(partial(run.time_classic, url, *_build_args()) for url in (stub_url, *urls))
        )
    return [
        comparison_ms("build_uncached_ms", new, "docker", their_new),
        comparison_ms("build_cached_ms", cached, "docker", theirs),
        comparison_ms("build_cached_floor_ms", floor, "docker", theirs),
    ]


def _measure_api(peers: list[BenchDaemon]) -> BenchResult:
    archive = layer(_FILES)

    def build(peer: BenchDaemon) -> float:
        started_at = time.perf_counter()
        peer.client.build(archive)
        return (time.perf_counter() - started_at) * 1000

    for peer in peers:
        build(peer)
    ours, *theirs = interleaved_medians(CACHED_ROUNDS, *(partial(build, peer) for peer in peers))
    return comparison_ms("build_cached_api_ms", ours, "docker", theirs)


def _measure_buildx(run: BuildClients, peers: list[BenchDaemon]) -> list[BenchResult]:
    url = peers[0].url
    builds = [
        partial(run.time_shoal, url, *_build_args()),
        *(partial(run.time_docker, peer.url, *_build_args()) for peer in peers),
    ]
    for build in builds:
        build()
    floor, own, cached, *theirs = interleaved_medians(
        CACHED_ROUNDS, partial(run.time_docker, url, "buildx", "version"), *builds
    )
    return [
        comparison_ms("buildx_cached_ms", cached, "BuildKit", theirs),
        comparison_ms("buildx_cached_floor_ms", floor, "BuildKit", theirs),
        comparison_ms("shoal_build_cached_ms", own, "BuildKit", theirs),
    ]


class _StubBuildHandler(BaseHTTPRequestHandler):
    """Discards the build context and immediately responds with an image id."""

    protocol_version = "HTTP/1.1"

    def do_HEAD(self) -> None:
        self._respond(b"")

    def do_POST(self) -> None:
        while size := int(self.rfile.readline(), 16):
            self.rfile.read(size + 2)
        self.rfile.readline()
        self._respond(b'{"stream": "sha256:%b\\n"}\n' % (b"0" * 64))

    def _respond(self, body: bytes) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nApi-Version: 1.45\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))


@contextmanager
def _stub_server(socket: Path) -> Iterator[str]:
    with socketserver.ThreadingUnixStreamServer(str(socket), _StubBuildHandler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"unix://{socket}"
        finally:
            server.shutdown()
