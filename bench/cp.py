"""Copies of a sparse file of 5 GB with 1 MB of data, into a container and out of it, and what else has to get past its holes.

Docker's client knows no holes: it reads, sends and writes every zero. So it is measured beside itself against a stand-in for a daemon,
which throws away what comes and sends zeroes from memory: no daemon can be faster. Containers are on a journaled ext4 in memory.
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

from bench.figure import Figure, medians
from bench.peers import IMAGE, PLAIN, shoal
from bench.pull import journaled_disk

SIZE, DATA, PIECES, ROUNDS = 5 * 10**9, 1 << 20, 4, 5
_SHOAL = str(Path(sys.executable).with_name("shoal"))
_BUFFER = 1 << 20


def main() -> list[Figure]:
    with (
        journaled_disk() as disk,
        shoal(disk=disk) as (peer, daemon),
        tempfile.TemporaryDirectory(prefix="shoal-cp-", dir="/dev/shm") as name,
        _stand_in(Path(name, "socket")) as nobody,
    ):
        file, back = _sparse(Path(name, "disk")), Path(name, "back")
        daemon.docker("run", "-d", "--name", "box", "--network", "none", IMAGE, "sleep", "100000")
        into, out = ("cp", str(file), "box:/tmp/"), ("cp", "box:/tmp/disk", str(back))
        figures = []
        for way, words in (("in", into), ("out", out)):
            (ours,) = medians(ROUNDS, lambda words=words: _time(back, _SHOAL, "-H", peer.url, *words))  # type: ignore[misc]
            theirs, floor = (_time(back, "docker", "-H", url, *words) for url in (peer.url, nobody))
            figures += [
                Figure(name=f"cp_{way}", value=ours, unit="s"),
                Figure(name=f"cp_{way}_docker_client", value=theirs, unit="s", peer="client alone", peer_value=floor),
            ]
        blocks = int(daemon.docker("exec", "box", "stat", "-c", "%b", "/tmp/disk"))
        figures.append(
            Figure(name="cp_stored", value=blocks * 512 / 1e6, unit="MB", peer="data", peer_value=DATA / 1e6)
        )
        for figure, command in (
            ("export", ("export", "box")),
            ("commit", ("commit", "box", "holes")),
            ("fill_volume", ("run", "--rm", "--network", "none", "-v", "/tmp", "holes", "true")),
        ):
            figures.append(Figure(name=figure, value=_time(back, _SHOAL, "-H", peer.url, *command), unit="s"))
        return figures


def _sparse(path: Path) -> Path:
    with path.open("wb") as file:
        for number in range(PIECES):
            file.seek(number * SIZE // PIECES)
            file.write(os.urandom(DATA // PIECES))
        file.truncate(SIZE)
    return path


def _time(made: Path, *command: str) -> float:
    """Seconds of a command; the file that it has `made` is removed afterwards."""
    begin = time.perf_counter()
    subprocess.run(command, check=True, env=PLAIN, stdout=subprocess.DEVNULL)
    took = time.perf_counter() - begin
    with suppress(FileNotFoundError):
        assert made.stat().st_size == SIZE
        made.unlink()
    return took


@contextmanager
def _stand_in(path: Path) -> Iterator[str]:
    """The address of something that answers `docker cp` with no work of its own."""

    def serve() -> None:
        with suppress(OSError):  # the listener is shut
            while True:
                with listener.accept()[0] as client:
                    _answer(client)

    with socket.create_server(str(path), family=socket.AF_UNIX) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield f"unix://{path}"
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def _answer(client: socket.socket) -> None:
    buffer = bytearray(_BUFFER)
    tail = client.recv(_BUFFER)
    method = tail.partition(b" ")[0]
    while method == b"PUT" and not tail.endswith(b"\r\n0\r\n\r\n") and (count := client.recv_into(buffer)):
        tail = tail[-8:] + buffer[max(count - 8, 0) : count]
    status = {"name": "disk", "size": SIZE, "mode": 0o644} if method == b"GET" else {"name": "tmp", "mode": 1 << 31}
    told = base64.b64encode(json.dumps(status).encode())
    client.sendall(
        b"HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\nConnection: close\r\nX-Docker-Container-Path-Stat: %s\r\n\r\n" % told
    )
    if method == b"GET":
        member, zeroes = tarfile.TarInfo("disk"), memoryview(bytes(_BUFFER))
        member.size = SIZE
        client.sendall(member.tobuf())
        with suppress(ConnectionError):  # it need not read the archive's end
            for left in range(SIZE + -SIZE % 512 + 1024, 0, -_BUFFER):
                client.sendall(zeroes[:left])
