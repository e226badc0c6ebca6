"""Runs real etcd clusters for tests, on loopback with free ports and data on tmpfs."""

import ctypes
import json
import os
import shutil
import signal
import ssl
import subprocess
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

from tests.harness.ports import free_port
from tests.harness.signals import pause_process
from tests.harness.wait import until

_TMPFS = Path("/dev/shm")
# PR_SET_PDEATHSIG fires when the parent thread exits, so etcd is spawned from a thread that lives as long as the tests.
_starter = ThreadPoolExecutor(1, thread_name_prefix="etcd-starter")


class EtcdMember:
    """Controls one etcd process. `start` after `kill` reuses its data."""

    def __init__(
        self, name: str, folder: Path, peers: dict[str, str], client: str, flags: tuple[str, ...], inside: Sequence[str]
    ) -> None:
        self.name = name
        self.url = client
        self._inside = inside
        self._directory = folder
        self._log = folder.with_suffix(".log")
        self._command = [
            *self._inside, "etcd", "--name", name, "--data-dir", str(folder),
            "--listen-client-urls", client, "--advertise-client-urls", client,
            "--listen-peer-urls", peers[name], "--initial-advertise-peer-urls", peers[name],
            "--initial-cluster", ",".join(f"{member}={url}" for member, url in peers.items()),
            "--initial-cluster-token", folder.parent.name, *flags,
        ]  # fmt: skip
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self.process = _starter.submit(self._spawn).result()

    def _spawn(self) -> subprocess.Popen[bytes]:
        with open(self._log, "ab") as log:
            return subprocess.Popen(self._command, stdout=log, stderr=log, preexec_fn=_die_with_parent)

    def kill(self, signal_number: int = signal.SIGKILL) -> None:
        assert self.process is not None
        self.process.send_signal(signal.SIGCONT)
        self.process.send_signal(signal_number)
        self.process.wait(30)

    def pause(self) -> None:
        assert self.process is not None
        pause_process(self.process.pid)

    def resume(self) -> None:
        assert self.process is not None
        self.process.send_signal(signal.SIGCONT)

    def wipe(self) -> None:
        """Kill the member and delete its data."""
        self.kill()
        shutil.rmtree(self._directory)

    def call(
        self, path: str, body: dict[str, Any], timeout: float = 5, context: ssl.SSLContext | None = None
    ) -> dict[str, Any]:
        if self._inside:
            return self._call_inside(path, body, timeout)
        request = urllib.request.Request(self.url + path, json.dumps(body).encode())
        try:
            response = urllib.request.urlopen(request, timeout=timeout, context=context)
        except urllib.error.HTTPError as error:
            error.close()  # the error holds the connection, and a socket that is garbage collected fails a later test
            raise

        with response:
            reply: dict[str, Any] = json.loads(response.read())
        return reply

    def _call_inside(self, path: str, body: dict[str, Any], timeout: float) -> dict[str, Any]:
        command = [*self._inside, "curl", "-sf", "-m", str(timeout), "-d", json.dumps(body), self.url + path]
        result = subprocess.run(command, capture_output=True, check=False)
        if result.returncode:
            raise ConnectionError(f"curl exited with code {result.returncode}")
        reply: dict[str, Any] = json.loads(result.stdout)
        return reply

    def healthy(self, context: ssl.SSLContext | None = None) -> bool:
        """Return whether a quorum read succeeds through this member."""
        with suppress(OSError, ValueError):
            return "header" in self.call("/v3/kv/range", {"key": "AA=="}, timeout=2, context=context)
        assert self.process is not None
        assert self.process.poll() is None, self._log.read_text()[-2000:]
        return False

    def is_leader(self) -> bool:
        with suppress(OSError, ValueError):
            status = self.call("/v3/maintenance/status", {})
            return bool(status["leader"] == status["header"]["member_id"])
        return False

    def revision(self) -> int:
        return int(self.call("/v3/kv/range", {"key": "AA=="})["header"]["revision"])

    def read_data_files(self) -> bytes:
        """Return the contents of all its data files, including history."""
        return b"".join(path.read_bytes() for path in self._directory.rglob("*") if path.is_file())

    def compact(self) -> None:
        """Discard all revisions before the current one, if there are any."""
        with suppress(HTTPError):
            self.call("/v3/kv/compaction", {"revision": str(self.revision()), "physical": True}, timeout=30)

    def defragment(self) -> None:
        self.call("/v3/maintenance/defragment", {}, timeout=30)


class EtcdCluster:
    def __init__(self, members: list[EtcdMember]) -> None:
        self.members = members

    @property
    def urls(self) -> list[str]:
        return [member.url for member in self.members]

    @property
    def store(self) -> str:
        """Return the cluster's URL in the format of Shoal's store setting."""
        return "etcd://" + ",".join(url.partition("://")[2] for url in self.urls)

    @property
    def leader(self) -> EtcdMember:
        return until(lambda: next((m for m in self.members if m.is_leader()), None), "etcd has a leader")  # type: ignore[return-value]

    def start(self) -> None:
        for member in self.members:
            if member.process is None or member.process.poll() is not None:
                member.start()
        for member in self.members:
            until(member.healthy, f"etcd member {member.name} is healthy")

    def kill(self) -> None:
        for member in self.members:
            if member.process is not None and member.process.poll() is None:
                member.kill()


@contextmanager
def etcd(
    size: int = 1,
    *flags: str,
    scheme: str = "http",
    where: Path = _TMPFS,
    address: str = "127.0.0.1",
    inside: Sequence[str] = (),
) -> Iterator[EtcdCluster]:
    """Run a cluster of `size` members at `address`, with data in `where`. `flags` are passed to each member.

    `inside` is a command prefix that enters another network namespace.
    """
    directory = Path(tempfile.mkdtemp(prefix="shoal-etcd-", dir=where))
    ports = [free_port() for _ in range(2 * size)]
    peers = {f"m{n}": f"http://{address}:{ports[n]}" for n in range(size)}
    urls = [f"{scheme}://{address}:{port}" for port in ports[size:]]
    cluster = EtcdCluster(
        [EtcdMember(name, directory / name, peers, url, flags, inside) for name, url in zip(peers, urls, strict=True)]
    )
    try:
        if scheme == "http":
            cluster.start()
        else:  # a health check would need a certificate
            for member in cluster.members:
                member.start()
        yield cluster
    finally:
        cluster.kill()
        shutil.rmtree(directory)


_shared: list[Any] = []


def shared_etcd_cluster() -> EtcdCluster:
    """Return the single-member cluster shared by tests that only need a key prefix. `stop_shared_etcd` stops it."""
    if not _shared:
        running = etcd()
        _shared.extend([running, running.__enter__()])
    cluster: EtcdCluster = _shared[1]
    return cluster


def stop_shared_etcd() -> None:
    if _shared:
        _shared[0].__exit__(None, None, None)
        _shared.clear()


def _die_with_parent() -> None:
    os.setpgrp()
    ctypes.CDLL(None).prctl(1, signal.SIGKILL)
