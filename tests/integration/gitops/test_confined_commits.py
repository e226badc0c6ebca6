"""Tests what the builds and services of confined commits can do, on a real daemon."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.git_repository import GitRepository
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.registry import docker_registry
from tests.harness.wait import until

URL = "http://127.0.0.1:8000/"
REGISTRY = "localhost:5001"
PASSWORD = "hush-hush-hush"
SLEEP = {"command": "sleep 100000", "stop_signal": "SIGKILL"}


@pytest.fixture
def repository(tmp_path: Path) -> GitRepository:
    repository = GitRepository(tmp_path / "repository")
    repository.commit({"compose.yaml": "services: {}"})
    return repository


@pytest.fixture
def shoald(repository: GitRepository) -> Iterator[Daemon]:
    command = ("-m", "http.server", "-b", "127.0.0.1", "-d", str(repository.directory / ".git"), "8000")
    with (
        daemon("--registry", "localhost:5000", "--insecure-registries", REGISTRY) as node,
        subprocess.Popen(node.inside(sys.executable, *command), stderr=subprocess.DEVNULL) as server,
    ):
        try:
            until(lambda: run(*node.inside("curl", "-sf", f"{URL}HEAD"), check=False), "the Git server is listening")
            node.docker("swarm", "init", "--advertise-addr", node.address)
            node.docker("load", "-i", str(busybox_archive()))
            yield node
        finally:
            server.terminate()


def shoal(shoald: Daemon, *arguments: str, code: int = 0, stdin: str = "") -> str:
    result = shoald.shoal(*arguments, stdin=stdin)
    assert result.returncode == code, result.stdout + result.stderr
    return result.stdout + result.stderr


def test_commit_uses_the_clusters_credentials_for_base_images_and_services(
    shoald: Daemon, repository: GitRepository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "docker"))
    image = f"{REGISTRY}/base:1"
    login = ("-u", "me", "--password-stdin", REGISTRY)
    with docker_registry(shoald, 5001, account=("me", PASSWORD)):
        shoal(shoald, "login", *login, stdin=PASSWORD)
        shoald.docker("build", "-q", "-t", image, "-", stdin="FROM busybox\nENV PRIVATE=yes")
        shoal(shoald, "push", image)
        shoald.docker("rmi", image)
        shoal(shoald, "registry", "login", *login, stdin=PASSWORD)

        services = {"web": {"build": ".", "container_name": "storefront", **SLEEP}, "db": {"image": image, **SLEEP}}
        dockerfile = f"FROM {image}\nRUN env >/environment\n"
        repository.commit({"compose.yaml": json.dumps({"services": services}), "Dockerfile": dockerfile})
        assert "Commits have the deploy role" in shoal(shoald, "stack", "follow", "-p", "shop", URL)
        shoal(shoald, "stack", "sync", "shop")

    environment = shoal(shoald, "exec", "shop_web", "cat", "/environment")
    assert "PRIVATE=yes" in environment
    assert PASSWORD not in environment


def test_commit_uses_the_credentials_of_its_follow_but_cannot_read_them(
    shoald: Daemon, repository: GitRepository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "docker"))
    image = f"{REGISTRY}/base:1"
    with docker_registry(shoald, 5001, account=("me", PASSWORD)):
        shoal(shoald, "login", "-u", "me", "--password-stdin", REGISTRY, stdin=PASSWORD)
        shoald.docker("build", "-q", "-t", image, "-", stdin="FROM busybox\nENV PRIVATE=yes")
        shoal(shoald, "push", image)
        shoald.docker("rmi", image)

        services = {"web": {"build": ".", **SLEEP}, "db": {"image": image, **SLEEP}}
        repository.commit({"compose.yaml": json.dumps({"services": services}), "Dockerfile": f"FROM {image}\n"})
        shoal(shoald, "stack", "follow", "-p", "shop", "--registry-auth", REGISTRY, URL)
        shoal(shoald, "stack", "sync", "shop")

        services["web"]["secrets"] = ["login"]
        secrets = {"login": {"file": "/shoal-home/.docker/config.json"}}
        repository.commit({"compose.yaml": json.dumps({"services": services, "secrets": secrets})})
        assert "config.json" in shoal(shoald, "stack", "sync", "shop", code=1)


def test_error_lists_the_needs_of_services_and_builds_until_an_admin_allows_them(
    shoald: Daemon, repository: GitRepository
) -> None:
    command = ("stack", "follow", "--admin", "-p", "shop", URL)
    web = {"build": ".", **SLEEP}
    dockerfile = "FROM busybox\nRUN --network=host true\n"
    repository.commit({"compose.yaml": json.dumps({"services": {"web": web}}), "Dockerfile": dockerfile})
    shoal(shoald, "stack", "follow", "-p", "shop", URL)
    assert f"`shoal {' '.join(command)}`" in shoal(shoald, "stack", "sync", "shop", code=1)

    services = {"web": web, "agent": {"image": "busybox", "pull_policy": "never", "cap_add": ["NET_ADMIN"], **SLEEP}}
    local = {"image": "localhost:5002/tool", **SLEEP}
    repository.commit({"compose.yaml": json.dumps({"services": services | {"tool": local}})})
    output = shoal(shoald, "stack", "sync", "shop", code=1)
    assert "CAP_NET_ADMIN" in output
    assert "is not allowed to use image localhost:5002/tool" in output
    assert "services.web.build is not allowed to use network host" in output

    repository.commit({"compose.yaml": json.dumps({"services": services})})
    shoal(shoald, *command)
    shoal(shoald, "stack", "sync", "shop")
