"""Measures copying a 5 GB sparse file with 1 MB of data into and out of a container, and other operations on its holes.

Docker's client does not detect holes: it reads, sends and writes every zero. Its baseline is therefore the same client against a
stub daemon that discards input and sends zeros from memory, which no real daemon can beat. Containers are on a journaled ext4 in
memory.
"""

from __future__ import annotations

import base64
import json
import os
import socket
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from bench.daemons import IMAGE, USER_ENV, run_shoald
from bench.figure import BenchResult, interleaved_medians
from bench.pull import journaled_disk

SIZE, DATA, DATA_EXTENTS, ROUNDS = 5 * 10**9, 1 << 20, 4, 5
_SHOAL = str(Path(sys.executable).with_name("shoal"))
_BUFFER_SIZE = 1 << 20


def main() -> Iterator[BenchResult]:
    with (
        journaled_disk() as disk,
        run_shoald(disk=disk) as (peer, daemon),
        tempfile.TemporaryDirectory(prefix="shoal-cp-", dir="/dev/shm") as name,
        _stub_daemon(Path(name, "socket")) as stub_url,
    ):
        file, back = _create_sparse_file(Path(name, "disk")), Path(name, "back")
        daemon.docker("run", "-d", "--name", "box", "--network", "none", IMAGE, "sleep", "100000")
        into, out = ("cp", str(file), "box:/tmp/"), ("cp", "box:/tmp/disk", str(back))
        for way, words in (("in", into), ("out", out)):
            (ours,) = interleaved_medians(
                ROUNDS,
                lambda words=words: _time_command(back, _SHOAL, "-H", peer.url, *words),  # type: ignore[misc]
            )
            theirs, floor = (_time_command(back, "docker", "-H", url, *words) for url in (peer.url, stub_url))
            yield from [
                BenchResult(name=f"cp_{way}", value=ours, unit="s"),
                BenchResult(
                    name=f"cp_{way}_docker_client", value=theirs, unit="s", peer="client alone", peer_value=floor
                ),
            ]
        blocks = int(daemon.docker("exec", "box", "stat", "-c", "%b", "/tmp/disk"))
        yield (BenchResult(name="cp_stored", value=blocks * 512 / 1e6, unit="MB", peer="data", peer_value=DATA / 1e6))
        for figure, command in (
            ("export", ("export", "box")),
            ("commit", ("commit", "box", "holes")),
            ("fill_volume", ("run", "--rm", "--network", "none", "-v", "/tmp", "holes", "true")),
        ):
            yield (BenchResult(name=figure, value=_time_command(back, _SHOAL, "-H", peer.url, *command), unit="s"))


def _create_sparse_file(path: Path) -> Path:
    with path.open("wb") as file:
        for number in range(DATA_EXTENTS):
            file.seek(number * SIZE // DATA_EXTENTS)
            file.write(os.urandom(DATA // DATA_EXTENTS))
        file.truncate(SIZE)
    return path


def _time_command(output_file: Path, *command: str) -> float:
    """Return the seconds that a command takes. `output_file` is removed afterward."""
    started_at = time.perf_counter()
    subprocess.run(command, check=True, env=USER_ENV, stdout=subprocess.DEVNULL)
    took = time.perf_counter() - started_at
    with suppress(FileNotFoundError):
        assert output_file.stat().st_size == SIZE
        output_file.unlink()
    return took


@contextmanager
def _stub_daemon(path: Path) -> Iterator[str]:
    """Run a stub that serves `docker cp` without doing any work, and yield its URL."""

    def serve() -> None:
        with suppress(OSError):  # the listener was shut down
            while True:
                with listener.accept()[0] as client:
                    _handle_request(client)

    with socket.create_server(str(path), family=socket.AF_UNIX) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield f"unix://{path}"
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def _handle_request(client: socket.socket) -> None:
    buffer = bytearray(_BUFFER_SIZE)
    tail = client.recv(_BUFFER_SIZE)
    method = tail.partition(b" ")[0]
    while method == b"PUT" and not tail.endswith(b"\r\n0\r\n\r\n") and (count := client.recv_into(buffer)):
        tail = tail[-8:] + buffer[max(count - 8, 0) : count]
    status = {"name": "disk", "size": SIZE, "mode": 0o644} if method == b"GET" else {"name": "tmp", "mode": 1 << 31}
    told = base64.b64encode(json.dumps(status).encode())
    client.sendall(
        b"HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\nConnection: close\r\nX-Docker-Container-Path-Stat: %s\r\n\r\n" % told
    )
    if method == b"GET":
        member, zeroes = tarfile.TarInfo("disk"), memoryview(bytes(_BUFFER_SIZE))
        member.size = SIZE
        client.sendall(member.tobuf())
        with suppress(ConnectionError):  # the client need not read the end of the archive
            for left in range(SIZE + -SIZE % 512 + 1024, 0, -_BUFFER_SIZE):
                client.sendall(zeroes[:left])
