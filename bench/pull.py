"""Measures pulling an 8-layer image from a loopback registry until it is runnable, compared with skopeo and dockerd.

Layers are stored in the best format that the kernel supports (mounted file system images if possible), and as plain files. All
tools use the same journaled ext4 in memory.
"""

from __future__ import annotations

import gzip
import io
import json
import os
import shutil
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import zstandard

from bench.daemons import BenchDaemon, run_dockerd, run_shoald
from bench.figure import BenchResult, interleaved_medians
from tests.harness.daemon import Daemon
from tests.harness.images import archive, layer
from tests.harness.machine import run
from tests.harness.registry import docker_registry

ROUNDS, LAYERS = 3, 8
_MAX_FILES, _MAX_BYTES = 24_500, 376 << 20
_TMPFS = Path("/dev/shm")
_DISK_SIZE = 8 << 30
_COMPRESSORS: dict[str, Callable[[bytes], bytes]] = {
    "gzip": lambda data: gzip.compress(data, 6),
    "zstd": lambda data: zstandard.compress(data, 3),
}


def main() -> Iterator[BenchResult]:
    tars = _make_layers()
    with journaled_disk() as disk:
        for form, suffix in (("auto", ""), ("files", "_files")):
            with run_shoald("--layer-format", form, disk=disk) as (_, daemon), docker_registry(daemon, 5000):
                for kind in _COMPRESSORS:
                    yield _measure(daemon, kind, tars, disk, suffix)
                if form == "auto":
                    yield from _compare_with_docker(daemon, disk)


def _compare_with_docker(daemon: Daemon, disk: Path) -> list[BenchResult]:
    """Compare with dockerd pulling the same image, if it is installed."""
    with run_dockerd(disk, daemon.netns) as peer:
        if peer is None:
            return []
        return [_docker_result(daemon, peer, "gzip")]  # Docker before 23 does not support zstd


def _docker_result(daemon: Daemon, peer: BenchDaemon, kind: str) -> BenchResult:
    name = f"localhost:5000/{kind}:1"
    ours, theirs = interleaved_medians(ROUNDS, lambda: _time_pull(daemon, name), lambda: _time_docker_pull(peer, name))
    return BenchResult(
        name=f"pull_{LAYERS}_layers_{kind}_docker", value=ours, unit="s", peer="docker pull", peer_value=theirs
    )


def _time_docker_pull(peer: BenchDaemon, name: str) -> float:
    started_at = time.perf_counter()
    run("docker", "-H", peer.url, "pull", "-q", name)
    took = time.perf_counter() - started_at
    run("docker", "-H", peer.url, "rmi", name)
    return took


def _measure(daemon: Daemon, kind: str, tars: list[bytes], disk: Path, suffix: str) -> BenchResult:
    name = f"localhost:5000/{kind}:1"
    _publish(daemon, name, _compress_layers(archive(tars, [name]), _COMPRESSORS[kind]))
    with _skopeo_storage(disk) as directory:
        ours, theirs = interleaved_medians(
            ROUNDS, lambda: _time_pull(daemon, name), lambda: _time_skopeo(daemon, name, directory)
        )
    figure = f"pull_{LAYERS}_layers_{kind}{suffix}"
    return BenchResult(name=figure, value=ours, unit="s", peer="skopeo", peer_value=theirs)


@contextmanager
def journaled_disk() -> Iterator[Path]:
    """Provide a private ext4. Its journal keeps timings stable regardless of earlier deletions."""
    directory = Path(tempfile.mkdtemp(prefix="shoal-disk-", dir=_TMPFS))
    file, point = directory / "ext4", directory / "d"
    point.mkdir()
    try:
        run("truncate", "--size", str(_DISK_SIZE), str(file))
        run("mkfs.ext4", "-q", str(file))
        run("mount", "-o", "loop", str(file), str(point))
        yield point
    finally:
        run("umount", str(point), check=False)
        shutil.rmtree(directory)


def _time_pull(daemon: Daemon, name: str) -> float:
    repository, _, tag = name.rpartition(":")
    started_at = time.perf_counter()
    output = daemon.curl(f"/images/create?fromImage={repository}&tag={tag}", "-X", "POST")
    took = time.perf_counter() - started_at
    assert "Downloaded newer image" in output, output[-500:]
    daemon.docker("rmi", name)
    return took


def _time_skopeo(daemon: Daemon, name: str, directory: Path) -> float:
    store = f"containers-storage:[overlay@{directory}/root+{directory}/run]app:1"
    command = ["skopeo", "--insecure-policy", "copy", "-q", "--src-tls-verify=false", f"docker://{name}", store]
    started_at = time.perf_counter()
    run(*daemon.inside(*command))
    took = time.perf_counter() - started_at
    run("skopeo", "delete", store)
    return took


@contextmanager
def _skopeo_storage(disk: Path) -> Iterator[Path]:
    directory = Path(tempfile.mkdtemp(prefix="shoal-skopeo-", dir=disk))
    try:
        yield directory
    finally:
        for line in Path("/proc/self/mountinfo").read_text().splitlines():
            if (point := line.split()[4]).startswith(f"{directory}/"):
                run("umount", "-l", point, check=False)
        shutil.rmtree(directory)


def _publish(daemon: Daemon, name: str, data: bytes) -> None:
    path = daemon.directory / "image.tar"
    path.write_bytes(data)
    run(*daemon.inside("docker", "-H", daemon.url, "load", "-q", "-i", str(path)))
    path.unlink()
    daemon.docker("push", "-q", name)
    daemon.docker("rmi", name)


def _compress_layers(data: bytes, pack: Callable[[bytes], bytes]) -> bytes:
    """Return the archive with its layers compressed. The store keeps them in that form."""
    with tarfile.open(fileobj=io.BytesIO(data)) as tar:
        members = {info.name: tar.extractfile(info) for info in tar.getmembers()}
        contents = {name: file.read() for name, file in members.items() if file is not None}
    assert json.loads(contents["manifest.json"])
    return layer({name: pack(data) if name.endswith("layer.tar") else data for name, data in contents.items()})


def _make_layers() -> list[bytes]:
    """Return equal-sized layers of files from this machine's /usr, with about the file count and size of a typical image."""
    layers: list[dict[str, bytes | str | None]] = [{} for _ in range(LAYERS)]
    count = size = 0
    for path in _sample_files():
        if count >= _MAX_FILES or size >= _MAX_BYTES:
            break
        data = path.read_bytes()
        layers[size * LAYERS // _MAX_BYTES % LAYERS][str(path)[1:]] = data
        count, size = count + 1, size + len(data)
    return [layer(files) for files in layers if files]


def _sample_files() -> Iterator[Path]:
    """Yield many small files and some large ones, in the same order on every run on one machine."""
    for directory, _, names in os.walk("/usr"):
        for name in sorted(names):
            path = Path(directory, name)
            if path.is_file() and not path.is_symlink() and path.stat().st_size < (4 << 20):
                yield path
