"""Follows private repositories on real servers: with a token through `git http-backend`, and with a key through OpenSSH."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster import daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.file_search import files_containing
from tests.harness.git_repository import GitRepository
from tests.harness.outside_servers import SSH_USER, SshServer, generate_ssh_key, listening_server
from tests.harness.ports import free_port

TOKEN = "hush-hush-hush"


@pytest.fixture(scope="module")
def manager() -> Iterator[Daemon]:
    with daemon_cluster(1) as cluster:
        yield cluster[0]


@pytest.fixture
def repository(tmp_path: Path) -> GitRepository:
    repository = GitRepository(tmp_path / "shop")
    commit_release(repository, "1")
    return repository


def commit_release(repository: GitRepository, release: str) -> None:
    service = f"{{image: 'localhost:1/web', deploy: {{replicas: 0, labels: {{release: '{release}'}}}}}}"
    repository.commit({"compose.yaml": f"services: {{web: {service}}}"})


def succeed(manager: Daemon, *arguments: str, stdin: str | None = None) -> None:
    result = manager.shoal(*arguments, stdin=stdin)
    assert result.returncode == 0, result.stdout + result.stderr


def fail(manager: Daemon, *arguments: str) -> str:
    result = manager.shoal(*arguments)
    assert result.returncode != 0, result.stdout + result.stderr
    return result.stderr


def fail_to_follow(manager: Daemon, *follow: str) -> str:
    """Return the error of the first sync, because `stack follow` only warns about a repository that it cannot read yet."""
    succeed(manager, *follow)
    return fail(manager, "stack", "sync", follow[follow.index("-p") + 1])


def sync_release(manager: Daemon, stack: str) -> str:
    succeed(manager, "stack", "sync", stack)
    return manager.call_api(f"/services/{stack}_web")["Spec"]["Labels"]["release"]


def write_web_root(directory: Path) -> list[str]:
    """Return the arguments with which busybox's httpd serves the repositories in `directory` to the owner of TOKEN."""
    script = directory / "www/cgi-bin/git"
    script.parent.mkdir(parents=True)
    script.write_text(f"#!/bin/sh\nGIT_PROJECT_ROOT={directory} GIT_HTTP_EXPORT_ALL=1 exec git http-backend\n")
    script.chmod(0o700)
    (directory / "httpd.conf").write_text(f"/:x-access-token:{TOKEN}\n")
    return ["-h", f"{directory}/www", "-c", f"{directory}/httpd.conf"]


def test_token_opens_a_private_repository(manager: Daemon, repository: GitRepository, tmp_path: Path) -> None:
    port = free_port()
    follow = ("stack", "follow", "-p", "token", f"http://127.0.0.1:{port}/cgi-bin/git/shop/.git")
    succeed(manager, "secret", "create", "wrong-token", "-", stdin="expired\n")
    succeed(manager, "secret", "create", "token", "-", stdin=f"{TOKEN}\n")

    httpd = ("busybox", "httpd", "-f", "-p", f"127.0.0.1:{port}", *write_web_root(tmp_path))
    with listening_server(manager, port, httpd):
        assert "requires credentials" in fail_to_follow(manager, *follow)
        assert "rejected the credentials in secret wrong-token" in fail_to_follow(
            manager, *follow, "--secret", "wrong-token"
        )

        succeed(manager, *follow, "--secret", "token")
        assert sync_release(manager, "token") == "1"
        commit_release(repository, "2")
        assert sync_release(manager, "token") == "2"

    assert not files_containing(manager.directory, TOKEN.encode())


def test_ssh_key_opens_a_private_repository(manager: Daemon, repository: GitRepository, tmp_path: Path) -> None:
    server = SshServer(manager, tmp_path / "sshd")
    key = generate_ssh_key(tmp_path / "key")
    other_key = generate_ssh_key(tmp_path / "other")
    follow = ("stack", "follow", "-p", "key", f"ssh://{SSH_USER}@127.0.0.1:{server.port}{repository.directory}")
    succeed(manager, "secret", "create", "key", str(key))
    succeed(manager, "secret", "create", "other-key", str(other_key))
    server.authorize_only(key)

    with server.running():
        assert "requires an SSH key" in fail_to_follow(manager, *follow)
        assert "rejected the credentials in secret other-key" in fail_to_follow(
            manager, *follow, "--secret", "other-key"
        )

        succeed(manager, *follow, "--secret", "key")
        assert sync_release(manager, "key") == "1"
        commit_release(repository, "2")
        assert sync_release(manager, "key") == "2"

    server.replace_host_key()
    commit_release(repository, "3")
    with server.running():
        error = fail(manager, "stack", "sync", "key")
        assert "SSH host key" in error
        assert "has changed" in error

        succeed(manager, "stack", "sync", "--detach", "--accept-host-key", "key")
        assert sync_release(manager, "key") == "3"

    assert not files_containing(manager.directory, key.read_bytes().splitlines()[3])
