"""Tests that the advice for a followed stack whose user has lost access works as printed."""

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.git_repository import GitRepository
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.wait import until

COMMAND = re.compile(r"shoal ((?:user create|stack follow --user git)[^`&\n]*)")
URL = "http://127.0.0.1:8000/"


def push(repository: GitRepository, release: str) -> None:
    settings = "deploy: {replicas: 0}, x-shoal: {web: 'web.team.localhost:80'}, pull_policy: never"
    repository.commit(
        {"compose.yaml": f"services: {{web: {{image: busybox, environment: [RELEASE={release}], {settings}}}}}"}
    )


def shoal(shoald: Daemon, command: str, code: int = 0) -> str:
    result = shoald.shoal(*shlex.split(command))
    assert result.returncode == code, result.stdout + result.stderr
    return result.stdout + result.stderr


def follow_advice(shoald: Daemon, output: str) -> None:
    create, follow = COMMAND.findall(output)[-2:]
    shoal(shoald, create)
    shoal(shoald, follow)


def sync(shoald: Daemon) -> str:
    """Return the deployed release."""
    shoal(shoald, "stack sync shop")
    return str(shoald.call_api("/services/shop_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"][0])


@pytest.fixture
def repository(tmp_path: Path) -> GitRepository:
    return GitRepository(tmp_path / "repository")


@pytest.fixture
def shoald(repository: GitRepository) -> Iterator[Daemon]:
    push(repository, "1")
    command = ("-m", "http.server", "-b", "127.0.0.1", "-d", str(repository.directory / ".git"), "8000")
    with (
        daemon() as node,
        subprocess.Popen(node.inside(sys.executable, *command), stderr=subprocess.DEVNULL) as server,
    ):
        try:
            until(lambda: run(*node.inside("curl", "-sf", f"{URL}HEAD"), check=False), "the Git server is listening")
            node.docker("swarm", "init", "--advertise-addr", node.address)
            node.docker("load", "-i", str(busybox_archive()))
            yield node
        finally:
            server.terminate()


def test_printed_commands_keep_commits_deploying(shoald: Daemon, repository: GitRepository) -> None:
    shoal(shoald, "user create anna --role deploy --stack shop --web '*.team.localhost' --token")
    shoal(shoald, "user create ben --role deploy --stack shop --token")
    shoal(shoald, f"stack follow --user anna -p shop {URL}")
    assert sync(shoald) == "RELEASE=1"
    assert shoal(shoald, "user rm ben") == "ben\n"

    follow_advice(shoald, shoal(shoald, "user rm anna"))
    push(repository, "2")
    assert sync(shoald) == "RELEASE=2"

    for release, command in (("3", "user update git-shop --role view"), ("4", "user rm git-shop-2")):
        shoal(shoald, command)
        push(repository, release)
        follow_advice(shoald, shoal(shoald, "stack sync shop", 1))
        assert sync(shoald) == f"RELEASE={release}"
