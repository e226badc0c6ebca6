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
    with daemon(start=False) as node:
        yield node


def launch(host: Daemon, *flags: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "shoal", "daemon", "--root", str(host.root), "--state", str(host.state), *flags]
    pipe = subprocess.PIPE
    with warm.Popen(host.inside(*command), stdout=pipe, stderr=pipe, text=True, cwd=REPO) as process:
        output, errors = process.communicate(timeout=30)
    return subprocess.CompletedProcess(command, process.returncode, output, errors)


def startup_error(host: Daemon, *flags: str) -> str:
    """Start a daemon with flags that must fail, and return its error line."""
    result = launch(host, *flags)
    lines = [line for line in result.stderr.splitlines() if not line.startswith("{")]
    assert (result.returncode, len(lines)) == (1, 1), result.stderr
    assert result.stdout == ""
    assert lines[0].startswith("shoald: ")
    return lines[0]


@pytest.mark.parametrize(
    ("flags", "message"),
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
def test_startup_failure_explains_why(host: Daemon, flags: list[str], message: str) -> None:
    assert message in startup_error(host, *flags)


def test_root_on_overlayfs_is_refused(host: Daemon) -> None:
    mount_point, *layers = (host.directory / name for name in ("overlay", "lower", "upper", "work"))
    for directory in (mount_point, *layers):
        directory.mkdir()
    options = ",".join(f"{layer.name}dir={layer}" for layer in layers)
    run("mount", "-t", "overlay", "overlay", "-o", options, str(mount_point))
    try:
        assert "a --root on ext4, xfs, btrfs or tmpfs, not overlayfs" in startup_error(host, "--root", str(mount_point))
    finally:
        run("umount", str(mount_point))


def test_a_root_that_cannot_be_written_is_refused(host: Daemon) -> None:
    mount_point = host.directory / "readonly"
    mount_point.mkdir()
    run("mount", "-t", "tmpfs", "-o", "ro", "x", str(mount_point))
    try:
        assert f"cannot use root directory {mount_point} (Read-only file system)" in startup_error(
            host, "--root", str(mount_point)
        )
    finally:
        run("umount", str(mount_point))


def test_check_prints_the_settings_and_starts_nothing(host: Daemon) -> None:
    result = launch(host, "--check", "--labels", "zone=a")
    assert (result.returncode, result.stderr) == (0, "")
    assert json.loads(result.stdout)["labels"] == ["zone=a"]
    assert not host.socket.exists()
    bad = launch(host, "--check", "--log-level", "loud")
    assert (bad.returncode, bad.stdout) == (1, "")
    assert bad.stderr == "shoald: invalid log-level 'loud': must be one of debug, info, warning, error\n"


@pytest.fixture(scope="module")
def test_ca(host: Daemon) -> CertificateAuthority:
    ca = CertificateAuthority(host.directory / "pki")
    ca.issue("server", use="server")
    ca.issue("client", use="client")
    return ca


def tls_flags(test_ca: CertificateAuthority, key: str = "server") -> list[str]:
    directory = test_ca.directory
    return [f"--tls-ca={test_ca.file}", f"--tls-cert={directory}/server.pem", f"--tls-key={directory}/{key}-key.pem"]


def test_port_in_use_is_reported(host: Daemon, test_ca: CertificateAuthority) -> None:
    with socket_in(Path("/run/netns") / host.netns, "127.0.0.1:2377"):
        error = startup_error(host, "--hosts", "tcp://127.0.0.1:2377", *tls_flags(test_ca))
    assert error == "shoald: cannot listen on tcp://127.0.0.1:2377: Address already in use"


def test_mismatched_tls_key_is_reported(host: Daemon, test_ca: CertificateAuthority) -> None:
    error = startup_error(host, "--hosts", "tcp://127.0.0.1:2377", *tls_flags(test_ca, "client"))
    assert "failed to load TLS files" in error
    assert "the key must match the certificate" in error


def test_socket_in_use_is_not_replaced(host: Daemon) -> None:
    path = host.directory / "other.sock"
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


def test_tcp_requires_client_certificate_from_the_ca(host: Daemon, test_ca: CertificateAuthority) -> None:
    other_ca = CertificateAuthority(host.directory / "stranger")
    other_ca.issue("client", use="client")

    def docker(ca: Path, pki: Path | None) -> subprocess.CompletedProcess[str]:
        cert_flags = [f"--tlscert={pki}/client.pem", f"--tlskey={pki}/client-key.pem"] if pki else []
        command = ["docker", "-H", "tcp://127.0.0.1:2376", "--tlsverify", f"--tlscacert={ca}", *cert_flags, "ps", "-q"]
        env = {"PATH": "/usr/bin:/bin:/usr/local/bin", "HOME": str(host.directory / "home")}
        return subprocess.run(host.inside(*command), capture_output=True, text=True, timeout=30, env=env, check=False)

    flags = ("--hosts", f"unix://{host.socket}", "--hosts", "tcp://127.0.0.1:2376", *tls_flags(test_ca))
    with serving(host, *flags):
        good = docker(test_ca.file, test_ca.directory)
        assert (good.returncode, good.stdout) == (0, ""), good.stderr
        for bad in (docker(test_ca.file, None), docker(test_ca.file, other_ca.directory)):
            assert bad.returncode == 1
            assert "error during connect" in bad.stderr
        assert docker(other_ca.file, test_ca.directory).returncode == 1
        plain = run(*host.inside("curl", "-sS", "-m", "5", "http://127.0.0.1:2376/_ping"), check=False)
        assert "OK" not in plain
        assert host.docker("ps", "-q") == ""
        pki = test_ca.directory
        curl = ("curl", "-sS", "--cacert", str(test_ca.file), "--cert", f"{pki}/client.pem", "--key")
        curl = (*curl, f"{pki}/client-key.pem", "-H", "Origin: https://pages.example", "https://127.0.0.1:2376/_ping")
        assert "cross-origin requests are not allowed" in run(*host.inside(*curl))
    assert "Traceback" not in host.tail(1000)


def test_containers_do_not_inherit_daemon_umask_or_nofile_limit() -> None:
    with daemon(start=False, new=True) as node:
        before, (soft, hard) = os.umask(0o077), resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (200, hard))
        try:
            node.start()
        finally:
            os.umask(before)
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        assert node.process is not None
        assert resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE) == (hard, hard)
        node.docker("load", "-i", str(busybox_archive()))
        result = node.shoal(
            "build", "-q", "-", stdin="FROM busybox\nUSER nobody\nRUN --mount=target=/context ls /context\n"
        )
        assert result.returncode == 0, result.stderr
        assert node.docker("run", "--rm", "busybox", "sh", "-c", "ulimit -Sn").strip() == "1024"


def test_standalone_node_does_not_load_cryptography_library() -> None:
    with daemon(new=True) as node:
        assert node.process is not None
        until(lambda: "session established" in node.tail(), "the session is established")
        assert node.call_api("/info")["Swarm"]["NodeID"]
        assert "/cryptography/" not in Path(f"/proc/{node.process.pid}/maps").read_text()
