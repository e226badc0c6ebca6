"""Backs up to real servers, and restores from them: OpenSSH's SFTP server, and restic's REST server over TLS."""

import os
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.harness.certificates import CertificateAuthority
from tests.harness.cluster import DaemonCluster
from tests.harness.daemon import Daemon, daemon
from tests.harness.file_search import files_containing
from tests.harness.machine import run
from tests.harness.outside_servers import SSH_USER, SshServer, generate_ssh_key, listening_server
from tests.harness.ports import free_port

PASSWORD = "sesame-open-wide"
SSH_ADVICE = "can log in with ssh without a prompt"  # also if restic has lost the output of ssh


@pytest.fixture
def ca(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority(tmp_path / "ca")


@pytest.fixture
def manager(tmp_path: Path, ca: CertificateAuthority) -> Iterator[Daemon]:
    """Yield a manager with the volume `data`. It trusts `ca`, and its ssh reads `tmp_path`/ssh_config instead of root's files."""
    wrapper = tmp_path / "bin/ssh"
    wrapper.parent.mkdir()
    wrapper.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {tmp_path}/ssh_config "$@"\n')
    wrapper.chmod(0o700)

    with daemon(start=False) as shoald:
        shoald.start(env={"PATH": f"{wrapper.parent}:{os.environ['PATH']}", "SSL_CERT_FILE": str(ca.file)})
        DaemonCluster([shoald]).init()
        shoald.call_api("/volumes/create", "POST", body={"Name": "data"})
        volume_file(shoald, "data").write_text("first")
        yield shoald


def volume_file(manager: Daemon, name: str) -> Path:
    return Path(manager.call_api(f"/volumes/{name}")["Mountpoint"], "file")


def succeed(manager: Daemon, *arguments: str) -> str:
    result = manager.shoal("volume", *arguments)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def fail(manager: Daemon, *arguments: str) -> str:
    result = manager.shoal("volume", *arguments)
    assert result.returncode != 0, result.stdout + result.stderr
    assert PASSWORD not in result.stdout + result.stderr
    return result.stderr


def check_backup_and_restore(manager: Daemon, target: str) -> None:
    succeed(manager, "backup", "data", "--to", target)
    volume_file(manager, "data").write_text("second")
    succeed(manager, "restore", "data", "--from", target, "--to", "copy")
    assert volume_file(manager, "copy").read_text() == "first"


def test_sftp_target_stores_and_restores_a_volume(manager: Daemon, tmp_path: Path) -> None:
    server = SshServer(manager, tmp_path / "sshd")
    key = generate_ssh_key(tmp_path / "key")
    known_hosts = tmp_path / "known_hosts"
    options = f"Port {server.port}\nIdentityFile {key}\nIdentitiesOnly yes\nUserKnownHostsFile {known_hosts}\n"
    (tmp_path / "ssh_config").write_text(options)
    add = ("target", "add", "nas", f"sftp:{SSH_USER}@127.0.0.1:{tmp_path}/repository")

    with server.running():
        assert re.search(f"SSH host key verification failed|{SSH_ADVICE}", fail(manager, *add))
        known_hosts.write_text(server.known_hosts_line)
        assert re.search(f"SSH authentication failed|{SSH_ADVICE}", fail(manager, *add))
        server.authorize_only(key)

        succeed(manager, *add)
        check_backup_and_restore(manager, "nas")
        assert any(tmp_path.glob("repository/snapshots/*"))

    assert SSH_ADVICE in fail(manager, "backup", "data", "--to", "nas")


@contextmanager
def append_only_rest_server(manager: Daemon, directory: Path, ca: CertificateAuthority) -> Iterator[str]:
    """Yield the server's address. It accepts the user `me` with PASSWORD."""
    directory.mkdir()
    run("htpasswd", "-Bbc", f"{directory}/.htpasswd", "me", PASSWORD)
    certificate, key = ca.issue("rest", use="server")
    port = free_port()
    address = f"127.0.0.1:{port}"

    tls = ("--tls", "--tls-cert", certificate, "--tls-key", key)
    command = ("restic-rest-server", "--listen", address, "--path", directory, "--append-only", *tls)
    with listening_server(manager, port, command):
        yield address


@pytest.mark.needs("restic-rest-server")
def test_rest_target_stores_and_restores_a_volume(manager: Daemon, ca: CertificateAuthority, tmp_path: Path) -> None:
    with append_only_rest_server(manager, tmp_path / "server", ca) as address:
        add = ("target", "add", "offsite")
        assert "401" in fail(manager, *add, f"rest:https://me:{PASSWORD}-old@{address}/shop/")

        succeed(manager, *add, f"rest:https://me:{PASSWORD}@{address}/shop/")
        check_backup_and_restore(manager, "offsite")
        assert any(tmp_path.glob("server/shop/snapshots/*"))
        assert PASSWORD not in succeed(manager, "target", "ls")

    assert "Check that its server is running" in fail(manager, "backup", "data", "--to", "offsite")
    assert not files_containing(manager.directory, PASSWORD.encode())
