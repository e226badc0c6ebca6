"""Measures how fast a 200 MB blob is served.

The registry on loopback is compared with docker-registry. Node-to-node transfer over mutual TLS is compared with nginx, if it is
installed, which also verifies client certificates.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import cast

from bench.daemons import run_shoald
from bench.figure import BenchResult, interleaved_medians
from common.auth import grants
from common.identity.tls import NodeTlsContexts
from tests.harness.daemon import Daemon
from tests.harness.identities import RootIssuer
from tests.harness.machine import run
from tests.harness.registry import docker_registry
from tests.harness.wait import until

ROUNDS = 7
_BLOB_SIZE = 200 << 20
_TMPFS = Path("/dev/shm")
_SERVER_NODE, _CLIENT_NODE, _CLUSTER_KEY = "holder", "asker", bytes(32)
_SHOAL_REGISTRY_PORT, _DOCKER_REGISTRY_PORT = 5001, 5000
_PEER_PORT, _NGINX_PORT = 7946, 7947


def main() -> Iterator[BenchResult]:
    with (
        run_shoald("--registry", f"localhost:{_SHOAL_REGISTRY_PORT}") as (_, daemon),
        docker_registry(daemon, _DOCKER_REGISTRY_PORT),
        _temp_dir() as directory,
    ):
        blob = _create_blob(directory)
        yield from _measure_registries(daemon, blob)
        yield _measure_mutual_tls(daemon, directory, blob)


def _measure_registries(daemon: Daemon, blob: Path) -> list[BenchResult]:
    """Return the throughput and the servers' CPU cost, which is less sensitive to other load."""
    ports = (_SHOAL_REGISTRY_PORT, _DOCKER_REGISTRY_PORT)
    urls = [_push(daemon, blob, f"http://localhost:{port}") for port in ports]
    pids = [_listener_pid(daemon, port) for port in ports]
    before = [_cpu_seconds(pid) for pid in pids]
    ours, theirs = interleaved_medians(ROUNDS, *(lambda url=url: _download_speed(daemon, url) for url in urls))
    work = [(_cpu_seconds(pid) - spent) / (ROUNDS * _BLOB_SIZE / 1e9) for pid, spent in zip(pids, before, strict=True)]
    return [
        BenchResult(name="serve_blob", value=ours, unit="MB/s", peer="docker-registry", peer_value=theirs),
        BenchResult(name="serve_blob_cpu", value=work[0], unit="s/GB", peer="docker-registry", peer_value=work[1]),
    ]


def _listener_pid(daemon: Daemon, port: int) -> int:
    found = re.search(r"pid=(\d+)", run(*daemon.inside("ss", "-Hltnp", f"sport = :{port}")))
    assert found, f"nothing is listening on port {port}"
    return int(found[1])


def _cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _measure_mutual_tls(daemon: Daemon, directory: Path, blob: Path) -> BenchResult:
    root = RootIssuer()
    holder, asker = root.identity(_SERVER_NODE), root.identity(_CLIENT_NODE)
    for name, identity in ((_SERVER_NODE, holder), (_CLIENT_NODE, asker)):
        assert identity.keys is not None
        (directory / f"{name}.pem").write_text(identity.certificate)
        (directory / f"{name}-key.pem").write_text(identity.keys.tls)
    (directory / "ca.pem").write_text(root.pem)
    (directory / "holder.json").write_bytes(_encode_identity(holder))
    digest = bytes.fromhex(blob.name)
    grant = grants.issue_blob_grant(
        grants.derive_grant_key(_CLUSTER_KEY, _SERVER_NODE), _CLIENT_NODE, digest, allow_private=True, now=time.time()
    )
    options = [*_curl_tls_options(directory, _PEER_PORT), "-H", f"Shoal-Grant: {grant}"]
    url = f"https://shoal-manager:{_PEER_PORT}/shoal/v1/blobs/sha256:{blob.name}"
    command = [sys.executable, "-m", "bench.serve", str(directory), str(_PEER_PORT)]
    with _run_server(daemon, command, _PEER_PORT), _nginx(daemon, directory) as peer:
        if not peer:
            return BenchResult(name="serve_blob_mutual_tls", value=_download_speed(daemon, url, *options), unit="MB/s")
        theirs = f"https://shoal-manager:{_NGINX_PORT}/{blob.name}"
        values = interleaved_medians(
            ROUNDS,
            lambda: _download_speed(daemon, url, *options),
            lambda: _download_speed(daemon, theirs, *_curl_tls_options(directory, _NGINX_PORT)),
        )
    return BenchResult(name="serve_blob_mutual_tls", value=values[0], unit="MB/s", peer="nginx", peer_value=values[1])


def _curl_tls_options(directory: Path, port: int) -> list[str]:
    files = [
        "--cacert",
        str(directory / "ca.pem"),
        "--cert",
        str(directory / "asker.pem"),
        "--key",
        str(directory / "asker-key.pem"),
    ]
    return [*files, "--resolve", f"shoal-manager:{port}:127.0.0.1"]


def _download_speed(daemon: Daemon, url: str, *options: str) -> float:
    told = run(*daemon.inside("curl", "-sS", "-f", "-o", "/dev/null", "-w", "%{speed_download}", *options, url))
    return float(told) / 1e6


def _push(daemon: Daemon, blob: Path, registry: str) -> str:
    """Upload the blob and return its URL."""
    begun = run(*daemon.inside("curl", "-isS", "-X", "POST", f"{registry}/v2/bench/blobs/uploads/"))
    place = next(line.split()[1] for line in begun.splitlines() if line.lower().startswith("location:"))
    url = place if "://" in place else f"{registry}{place}"
    sign = "&" if "?" in url else "?"
    run(*daemon.inside("curl", "-sS", "-f", "-T", str(blob), f"{url}{sign}digest=sha256:{blob.name}"))
    return f"{registry}/v2/bench/blobs/sha256:{blob.name}"


@contextmanager
def _nginx(daemon: Daemon, directory: Path) -> Iterator[bool]:
    """Run nginx with mutual TLS. Yield False if it is not installed."""
    program = shutil.which("nginx")
    if program is None:
        yield False
        return
    config = directory / "nginx.conf"
    config.write_text(f"""
daemon off; pid {directory}/nginx.pid; error_log stderr; worker_processes 1;
events {{}}
http {{ access_log off; sendfile on; client_body_temp_path {directory}/t1; proxy_temp_path {directory}/t2;
  fastcgi_temp_path {directory}/t3; uwsgi_temp_path {directory}/t4; scgi_temp_path {directory}/t5;
  server {{ listen 127.0.0.1:{_NGINX_PORT} ssl; root {directory}/blobs; ssl_protocols TLSv1.3;
    ssl_certificate {directory}/holder.pem; ssl_certificate_key {directory}/holder-key.pem;
    ssl_client_certificate {directory}/ca.pem; ssl_verify_client on; }} }}
""")
    with _run_server(daemon, [program, "-p", str(directory), "-c", str(config)], _NGINX_PORT):
        yield True


@contextmanager
def _run_server(daemon: Daemon, command: Sequence[str], port: int) -> Iterator[None]:
    process = subprocess.Popen(daemon.inside(*command))
    probe = daemon.inside("bash", "-c", f"exec 3<>/dev/tcp/127.0.0.1/{port}")
    try:
        until(lambda: subprocess.run(probe, capture_output=True, check=False).returncode == 0, f"{command[0]} listens")
        yield
    finally:
        process.terminate()
        process.wait(10)


@contextmanager
def _temp_dir() -> Iterator[Path]:
    directory = Path(tempfile.mkdtemp(prefix="shoal-serve-", dir=_TMPFS))
    try:
        directory.chmod(0o755)
        yield directory
    finally:
        shutil.rmtree(directory)


def _create_blob(directory: Path) -> Path:
    data = os.urandom(_BLOB_SIZE)
    path = directory / "blobs" / hashlib.sha256(data).hexdigest()
    path.parent.mkdir()
    path.write_bytes(data)
    path.chmod(0o644)
    return path


def _encode_identity(identity: object) -> bytes:
    import msgspec

    return msgspec.json.encode(identity)


async def _serve(directory: Path, port: int) -> None:
    """Serve a node's peer port as the daemon does."""
    import msgspec

    from common.identity import NodeIdentity
    from common.settings import DaemonSettings
    from worker.host.events import EventBus
    from worker.images.p2p.server import BlobServer
    from worker.images.p2p.sharing import PeerBlobSharing
    from worker.images.store import LocalImageStore
    from worker.membership.membership import NodeMembership
    from worker.peers.server import PeerServer

    parts = LocalImageStore(DaemonSettings(root=directory / "node"), EventBus()).components
    parts.layout.create_directories()
    for blob in (directory / "blobs").iterdir():
        with suppress(FileExistsError):
            os.link(blob, parts.layout.blobs / blob.name)
    identity = msgspec.json.decode((directory / "holder.json").read_bytes(), type=NodeIdentity)
    grant_key = grants.derive_grant_key(_CLUSTER_KEY, _SERVER_NODE)
    sharing = PeerBlobSharing(parts)
    routes = BlobServer(parts.blobs, sharing.downloads, sharing.provenance, lambda: grant_key).routes()
    server = PeerServer(port, cast(NodeMembership, None))  # only `run` uses the membership
    async with server.listen("127.0.0.1", NodeTlsContexts(identity), identity.cluster_id, routes):
        await asyncio.get_running_loop().create_future()


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        asyncio.run(_serve(Path(sys.argv[1]), int(sys.argv[2])))
