"""Checks that startup failures give a one-line error and exit code 1, and that the TCP listener requires a client certificate."""

import json
import os
import resource
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.harness import warm
from tests.harness.certificates import CertificateAuthority
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.netns import socket_in
from tests.harness.wait import until


@pytest.fixture(scope="module")
def host() -> Iterator[Daemon]:
    """Yield a daemon's namespaces and directory without starting it."""
    with daemon(start=False) as made:
        yield made


def launch(host: Daemon, *flags: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "shoal", "daemon", "--root", str(host.root), "--state", str(host.state), *flags]
    pipe = subprocess.PIPE
    with warm.Popen(host.inside(*command), stdout=pipe, stderr=pipe, text=True, cwd=REPO) as process:
        output, errors = process.communicate(timeout=30)
    return subprocess.CompletedProcess(command, process.returncode, output, errors)


def startup_error(host: Daemon, *flags: str) -> str:
    """Start a daemon with flags that must fail, and return its error line."""
    done = launch(host, *flags)
    said = [line for line in done.stderr.splitlines() if not line.startswith("{")]
    assert (done.returncode, len(said)) == (1, 1), done.stderr
    assert done.stdout == ""
    assert said[0].startswith("shoald: ")
    return said[0]


@pytest.mark.parametrize(
    ("flags", "words"),
    [
        (["--root", "/proc/shoal"], "cannot use root directory /proc/shoal"),
        (
            ["--root", "/bin/busybox"],
            "cannot use root directory /bin/busybox (File exists): choose another with --root",
        ),
        (["--state", "/bin/busybox/x"], "cannot use state directory /bin/busybox/x (Not a directory)"),
        (["--runtime", "/bin/false"], "/bin/false is not a working OCI runtime (--version check failed)"),
        (["--runtime", "no-such-runtime"], "runtime executable 'no-such-runtime' not found: install it"),
        (["--conmon", "/bin/false"], "/bin/false is not a working conmon binary (--version check failed)"),
        (
            ["--state", "/dev/shm/" + "x" * 120],
            "exceeds the kernel's limit of 107 bytes: choose a shorter --state",
        ),
        (["--hosts", "unix:///bin/busybox/x.sock"], "cannot listen on unix:///bin/busybox/x.sock"),
        (["--hosts", "tcp://127.0.0.1:2375"], "requires mutual TLS: set --tls-ca, --tls-cert, --tls-key"),
    ],
)
def test_startup_failure_explains_why(host: Daemon, flags: list[str], words: str) -> None:
    assert words in startup_error(host, *flags)


def test_root_on_overlayfs_is_refused(host: Daemon) -> None:
    point, *layers = (host.folder / name for name in ("overlay", "lower", "upper", "work"))
    for folder in (point, *layers):
        folder.mkdir()
    options = ",".join(f"{layer.name}dir={layer}" for layer in layers)
    run("mount", "-t", "overlay", "overlay", "-o", options, str(point))
    try:
        assert "a --root on ext4, xfs, btrfs or tmpfs, not overlayfs" in startup_error(host, "--root", str(point))
    finally:
        run("umount", str(point))


def test_a_root_that_cannot_be_written_is_refused(host: Daemon) -> None:
    point = host.folder / "readonly"
    point.mkdir()
    run("mount", "-t", "tmpfs", "-o", "ro", "x", str(point))
    try:
        assert f"cannot use root directory {point} (Read-only file system)" in startup_error(host, "--root", str(point))
    finally:
        run("umount", str(point))


def test_check_prints_the_settings_and_starts_nothing(host: Daemon) -> None:
    done = launch(host, "--check", "--labels", "zone=a")
    assert (done.returncode, done.stderr) == (0, "")
    assert json.loads(done.stdout)["labels"] == ["zone=a"]
    assert not host.socket.exists()
    bad = launch(host, "--check", "--log-level", "loud")
    assert (bad.returncode, bad.stdout) == (1, "")
    assert bad.stderr == "shoald: invalid log-level 'loud': must be one of debug, info, warning, error\n"


@pytest.fixture(scope="module")
def authority(host: Daemon) -> CertificateAuthority:
    made = CertificateAuthority(host.folder / "pki")
    made.issue("server", use="server")
    made.issue("client", use="client")
    return made


def tls_flags(authority: CertificateAuthority, key: str = "server") -> list[str]:
    folder = authority.folder
    return [f"--tls-ca={authority.file}", f"--tls-cert={folder}/server.pem", f"--tls-key={folder}/{key}-key.pem"]


def test_port_in_use_is_reported(host: Daemon, authority: CertificateAuthority) -> None:
    with socket_in(Path("/run/netns") / host.netns, "127.0.0.1:2377"):
        said = startup_error(host, "--hosts", "tcp://127.0.0.1:2377", *tls_flags(authority))
    assert said == "shoald: cannot listen on tcp://127.0.0.1:2377: Address already in use"


def test_mismatched_tls_key_is_reported(host: Daemon, authority: CertificateAuthority) -> None:
    said = startup_error(host, "--hosts", "tcp://127.0.0.1:2377", *tls_flags(authority, "client"))
    assert "failed to load TLS files" in said
    assert "the key must match the certificate" in said


def test_socket_in_use_is_not_replaced(host: Daemon) -> None:
    path = host.folder / "other.sock"
    with socket.socket(socket.AF_UNIX) as other:
        other.bind(str(path))
        other.listen()
        assert f"another daemon is already listening on unix://{path}" in startup_error(
            host, "--hosts", f"unix://{path}"
        )
    assert path.exists()


@contextmanager
def serving(host: Daemon, *flags: str) -> Iterator[None]:
    host.flags = flags
    host.start()
    try:
        yield
    finally:
        assert host.stop() == 0


def test_tcp_requires_client_certificate_from_the_ca(host: Daemon, authority: CertificateAuthority) -> None:
    stranger = CertificateAuthority(host.folder / "stranger")
    stranger.issue("client", use="client")

    def docker(ca: Path, pki: Path | None) -> subprocess.CompletedProcess[str]:
        own = [f"--tlscert={pki}/client.pem", f"--tlskey={pki}/client-key.pem"] if pki else []
        command = ["docker", "-H", "tcp://127.0.0.1:2376", "--tlsverify", f"--tlscacert={ca}", *own, "ps", "-q"]
        env = {"PATH": "/usr/bin:/bin:/usr/local/bin", "HOME": str(host.folder / "home")}
        return subprocess.run(host.inside(*command), capture_output=True, text=True, timeout=30, env=env, check=False)

    flags = ("--hosts", f"unix://{host.socket}", "--hosts", "tcp://127.0.0.1:2376", *tls_flags(authority))
    with serving(host, *flags):
        good = docker(authority.file, authority.folder)
        assert (good.returncode, good.stdout) == (0, ""), good.stderr
        for bad in (docker(authority.file, None), docker(authority.file, stranger.folder)):
            assert bad.returncode == 1
            assert "error during connect" in bad.stderr
        assert docker(stranger.file, authority.folder).returncode == 1
        plain = run(*host.inside("curl", "-sS", "-m", "5", "http://127.0.0.1:2376/_ping"), check=False)
        assert "OK" not in plain
        assert host.docker("ps", "-q") == ""
        pki = authority.folder
        page = ("curl", "-sS", "--cacert", str(authority.file), "--cert", f"{pki}/client.pem", "--key")
        page = (*page, f"{pki}/client-key.pem", "-H", "Origin: https://pages.example", "https://127.0.0.1:2376/_ping")
        assert "cross-origin requests are not allowed" in run(*host.inside(*page))
    assert "Traceback" not in host.tail(1000)


def test_containers_do_not_inherit_daemon_umask_or_nofile_limit() -> None:
    with daemon(start=False, new=True) as made:
        before, (soft, hard) = os.umask(0o077), resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (200, hard))
        try:
            made.start()
        finally:
            os.umask(before)
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        assert made.process is not None
        assert resource.prlimit(made.process.pid, resource.RLIMIT_NOFILE) == (hard, hard)
        made.docker("load", "-i", str(busybox_archive()))
        built = made.shoal(
            "build", "-q", "-", stdin="FROM busybox\nUSER nobody\nRUN --mount=target=/context ls /context\n"
        )
        assert built.returncode == 0, built.stderr
        assert made.docker("run", "--rm", "busybox", "sh", "-c", "ulimit -Sn").strip() == "1024"


def test_standalone_node_does_not_load_cryptography_library() -> None:
    with daemon(new=True) as alone:
        assert alone.process is not None
        until(lambda: "session established" in alone.tail(), "the session is established")
        assert alone.ask("/info")["Swarm"]["NodeID"]
        assert "/cryptography/" not in Path(f"/proc/{alone.process.pid}/maps").read_text()
