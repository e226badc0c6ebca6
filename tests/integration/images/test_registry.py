"""Tests push, pull, credentials, TLS and crashes against Debian's docker-registry, with the Docker CLI, docker-py and the Shoal CLI."""

import base64
import hashlib
import json
import os
import random
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import docker
import pytest

from tests.harness.certificates import CertificateAuthority
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import archive, busybox_archive, layer
from tests.harness.machine import run
from tests.harness.registry import docker_registry
from tests.harness.wait import until

HOST = "localhost:5000"


@pytest.fixture(scope="module")
def registry(shoald: Daemon) -> Iterator[Path]:
    with docker_registry(shoald, 5000) as data:
        shoald.docker("tag", "busybox", f"{HOST}/base:1")
        shoald.docker("push", f"{HOST}/base:1")
        yield data


@pytest.fixture
def clean(shoald: Daemon, registry: Path) -> Iterator[None]:
    """Remove all local images before and after the test."""
    _remove_all_images(shoald)
    yield
    _remove_all_images(shoald)


def _remove_all_images(shoald: Daemon) -> None:
    for image in shoald.call_api("/images/json", all="1"):
        shoald.call_api(f"/images/{image['Id']}", "DELETE", force="1")


def repo_digests(shoald: Daemon, image: str) -> str:
    return shoald.docker("inspect", "-f", '{{join .RepoDigests " "}}', image).strip()


def test_push_and_pull_give_the_same_image(shoald: Daemon, clean: None) -> None:
    output = shoald.docker("pull", f"{HOST}/base:1")
    assert f"Status: Downloaded newer image for {HOST}/base:1" in output
    digest = repo_digests(shoald, f"{HOST}/base:1")
    assert f"Digest: {digest.split('@')[1]}" in output
    assert f"Image is up to date for {HOST}/base:1" in shoald.docker("pull", f"{HOST}/base:1")
    assert digest.split("@")[1] in shoald.docker("images", "--digests")
    shoald.docker("tag", f"{HOST}/base:1", f"{HOST}/team/copy:2")
    pushed = shoald.docker("push", f"{HOST}/team/copy:2")
    assert "Mounted from base" in pushed
    assert f"2: digest: {digest.split('@')[1]}" in pushed
    assert "Layer already exists" in shoald.docker("push", f"{HOST}/team/copy:2")
    for architecture, expected in {
        "amd64": "Layer already exists",
        "arm64": "does not provide the specified platform",
    }.items():
        platform = quote(f'{{"os":"linux","architecture":"{architecture}"}}')
        assert expected in shoald.curl(f"/images/{HOST}/team/copy/push?tag=2&platform={platform}", "-X", "POST")


def test_existing_large_layers_are_not_pushed_again(shoald: Daemon, clean: None, tmp_path: Path) -> None:
    path = tmp_path / "image.tar"
    path.write_bytes(archive([layer({"x": os.urandom(9 << 20)})], [f"{HOST}/large:1", f"{HOST}/large:2"]))
    shoald.docker("load", "-i", str(path))
    assert ": Pushed" in shoald.docker("push", f"{HOST}/large:1")
    assert ": Layer already exists" in shoald.docker("push", f"{HOST}/large:2")


def test_run_pulls_missing_image_and_all_tags_can_be_pulled(shoald: Daemon, clean: None) -> None:
    assert shoald.docker("run", "--rm", f"{HOST}/base:1", "echo", "hi") == "hi\n"
    shoald.docker("tag", f"{HOST}/base:1", f"{HOST}/many:1")
    shoald.docker("tag", f"{HOST}/base:1", f"{HOST}/many:2")
    shoald.docker("push", "-a", f"{HOST}/many")
    _remove_all_images(shoald)
    shoald.docker("pull", "-a", f"{HOST}/many")
    assert set(shoald.docker("images", "--format", "{{.Tag}}").split()) == {"1", "2"}


def test_docker_py_pulls_and_pushes(shoald: Daemon, clean: None) -> None:
    client = shoald.client()
    image = client.images.pull(f"{HOST}/base", tag="1")
    assert image.attrs["RepoDigests"]
    assert client.images.get_registry_data(f"{HOST}/base:1").id == image.attrs["RepoDigests"][0].split("@")[1]
    image.tag(f"{HOST}/py", "1")
    lines = list(client.images.push(f"{HOST}/py", tag="1", stream=True, decode=True))
    assert lines[-1]["aux"]["Digest"].startswith("sha256:")
    with pytest.raises(docker.errors.NotFound, match="manifest unknown"):
        client.images.pull(f"{HOST}/base", tag="none")
    client.close()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("pull", f"{HOST}/none:1"), "not found: manifest unknown: manifest unknown"),
        (("pull", "localhost:5009/base:1"), "registry localhost:5009 is unreachable"),
        (("push", f"{HOST}/none:1"), "An image does not exist locally"),
        (("pull", "--platform", "linux/%", f"{HOST}/base:1"), "invalid platform"),
        (("search", f"{HOST}/base"), "does not support search"),
    ],
)
def test_invalid_commands_fail_with_clear_errors(
    shoald: Daemon, registry: Path, arguments: tuple[str, ...], message: str
) -> None:
    result = shoald.docker_result(*arguments)
    assert result.returncode == 1
    assert message in result.stderr


def test_a_service_pulls_its_image_by_digest(shoald: Daemon, clean: None) -> None:
    name = f"{HOST}/base:1"
    until(lambda: shoald.status("/nodes", "GET") == 200, "the manager responds")
    shoald.docker("service", "create", "--detach", "--name", "pulled", name, "sleep", "1000")
    try:
        tasks = ("service", "ps", "--no-trunc", "--format", "{{.Image}} {{.CurrentState}}", "pulled")
        until(lambda: " Running" in shoald.docker(*tasks), "the task is running")
        assert f"{name}@sha256:" in shoald.docker(*tasks)
        credentials = base64.urlsafe_b64encode(b'{"username": "me", "password": "x"}').decode()
        body = '{"Name": "ours", "TaskTemplate": {"ContainerSpec": {"Image": "x"}}, "Mode": {"Replicated": {"Replicas": 0}}}'
        options = ("-H", f"X-Registry-Auth: {credentials}", "-H", "Content-Type: application/json", "-d", body)
        assert not json.loads(shoald.curl("/services/create", *options))["Warnings"]
        pinned = shoald.shoal("service", "update", "--detach", "--image", name, "ours")
        assert pinned.returncode == 0, pinned.stderr
        image = ("service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "ours")
        assert shoald.docker(*image).startswith(f"{name}@sha256:")
    finally:
        shoald.docker("service", "rm", "pulled")
        shoald.docker("service", "rm", "ours", check=False)
        until(lambda: not shoald.call_api("/containers/json", all="1"), "the task's container is removed", timeout=30)


def test_authenticated_registry_requires_login(shoald: Daemon, clean: None, tmp_path: Path) -> None:
    name = "localhost:5001/private:1"
    run("docker", "-H", shoald.url, "load", "-i", str(busybox_archive()))
    shoald.docker("tag", "busybox", name)
    with docker_registry(shoald, 5001, account=("me", "right")):
        for command in ("push", "pull"):
            refused = shoald.docker_result(command, name)
            assert refused.returncode == 1
            assert "unauthorized: authentication required" in refused.stderr
        for cli in (["docker"], [*_shoal_command()]):
            environment = {**os.environ, "DOCKER_CONFIG": str(tmp_path / cli[0][-6:])}
            base = [*cli, "-H", shoald.url]
            _run_checked([*base, "login", "-u", "me", "--password-stdin", "localhost:5001"], environment, "right")
            _run_checked([*base, "push", name], environment)
            shoald.docker("rmi", "-f", name)
            _run_checked([*base, "pull", name], environment)
            assert repo_digests(shoald, name)
            _run_checked([*base, "logout", "localhost:5001"], environment)


def _shoal_command() -> list[str]:
    import sys

    return [sys.executable, "-m", "shoal"]


def _run_checked(command: list[str], environment: dict[str, str], text: str = "") -> str:
    result = subprocess.run(command, env=environment, input=text, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_mutual_tls_with_a_private_ca(tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path / "ca")
    certificate = ca.issue("registry", use="server", address="198.18.99.9")
    certs_dir = tmp_path / "certs"
    with daemon("--registry-certs", str(certs_dir)) as shoald:
        run("ip", "-n", shoald.netns, "addr", "add", "198.18.99.9/32", "dev", "lo")
        shoald.docker("load", "-i", str(busybox_archive()))
        with docker_registry(shoald, 5443, tls=certificate, clients=ca.file):
            run(*shoald.inside("true"))
            name = "198.18.99.9:5443/app:1"
            shoald.docker("tag", "busybox", name)
            _redirect_to_loopback(shoald)
            assert f"to {certs_dir}/198.18.99.9:5443/ca.crt" in shoald.docker_result("push", name).stderr
            (certs_dir / "198.18.99.9:5443").mkdir(parents=True)
            (certs_dir / "198.18.99.9:5443" / "ca.crt").write_bytes(ca.file.read_bytes())
            assert "alert" in shoald.docker_result("push", name).stderr
            for file, extension in zip(ca.issue("me", use="client"), ("cert", "key"), strict=True):
                (certs_dir / "198.18.99.9:5443" / f"client.{extension}").write_bytes(file.read_bytes())
            shoald.docker("push", name)
            credentials = '{"username": "me", "password": "any", "serveraddress": "198.18.99.9:5443"}'
            output = shoald.curl("/auth", "-H", "Content-Type: application/json", "-d", credentials)
            assert "Login Succeeded" in output


def _redirect_to_loopback(shoald: Daemon) -> None:
    """Redirect the non-loopback address to 127.0.0.1, where the registry listens."""
    rule = "add table ip t; add chain ip t o { type nat hook output priority -100; }; "
    rule += "add rule ip t o ip daddr 198.18.99.9 dnat to 127.0.0.1"
    run("ip", "netns", "exec", shoald.netns, "nft", rule)


def test_daemon_kills_during_pulls_corrupt_nothing() -> None:
    seed = random.randrange(1 << 30)
    rng = random.Random(seed)
    layers = [layer({f"f{n}-{m}": os.urandom(200_000) for m in range(30)}) for n in range(4)]
    with daemon() as shoald, docker_registry(shoald, 5000):
        path = shoald.directory / "image.tar"
        path.write_bytes(archive(layers, [f"{HOST}/big:1"]))
        shoald.docker("load", "-i", str(path))
        shoald.docker("push", f"{HOST}/big:1")
        shoald.docker("rmi", f"{HOST}/big:1")
        for _ in range(6):
            with subprocess.Popen(
                ["docker", "-H", shoald.url, "pull", "-q", f"{HOST}/big:1"],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            ):
                time.sleep(rng.uniform(0.0, 0.6))
                shoald.kill()
            shoald.start()
            _check_blobs(shoald, seed)
        shoald.docker("pull", f"{HOST}/big:1")
        _check_blobs(shoald, seed)
        container = shoald.docker("create", f"{HOST}/big:1", "x").strip()
        for number in range(4):
            shoald.docker("cp", f"{container}:/f{number}-29", str(shoald.directory / "out"))
            assert (shoald.directory / "out").read_bytes() in layers[number]
        assert not list((shoald.root / "images/parts").iterdir())


def _check_blobs(shoald: Daemon, seed: int) -> None:
    for blob in (shoald.root / "images/blobs/sha256").iterdir():
        assert hashlib.sha256(blob.read_bytes()).hexdigest() == blob.name, f"seed {seed}"
