"""Tests the daemon's built-in registry: clients (docker, skopeo, buildah, Shoal), remote authentication, crashes and full disks."""

import hashlib
import json
import os
import pwd
import random
import subprocess
import sys
import time
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.certificates import CertificateAuthority
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import archive, busybox_archive, layer
from tests.harness.machine import run
from tests.harness.registry import docker_registry
from tests.harness.wait import until

HOST, UPSTREAM = "localhost:5000", "localhost:5002"
EXTERNAL_PORT = 5443


@pytest.fixture(scope="module")
def shoald(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    """Run a daemon with the registry on loopback, and with authentication on its external address."""
    directory = tmp_path_factory.mktemp("registry")
    ca = CertificateAuthority(directory / "ca")
    with daemon(start=False) as node:
        certificate, key = ca.issue("registry", use="server", address=node.address)
        (directory / "users").write_text(run("htpasswd", "-nbB", "-C", "4", "me", "secret"))
        node.flags = (
            *("--registry", HOST, "--registry", f"{node.address}:{EXTERNAL_PORT}"),
            *("--registry-cert", str(certificate), "--registry-key", str(key)),
            *("--registry-users", str(directory / "users")),
            *("--registry-caches", f"hub=http://{UPSTREAM}"),
            *("--registry-certs", str(directory / "certs")),
            *("--group", "daemon"),
        )
        trusted = directory / "certs" / f"{node.address}:{EXTERNAL_PORT}"
        trusted.mkdir(parents=True)
        (trusted / "ca.crt").write_bytes(ca.file.read_bytes())
        node.start()
        node.docker("load", "-i", str(busybox_archive()))
        yield node


def registry_request(shoald: Daemon, path: str, *options: str) -> tuple[int, str]:
    """Send a request to the loopback registry, and return the status and body."""
    output = run(*shoald.inside("curl", "-sS", "-w", "\n%{http_code}", *options, f"http://{HOST}{path}"))
    body, _, status = output.rpartition("\n")
    return int(status), body


def _upload_options(method: str, file: Path) -> tuple[str, ...]:
    return ("-X", method, "-H", "Content-Type: application/octet-stream", "--data-binary", f"@{file}")


def skopeo(shoald: Daemon, *arguments: str, check: bool = True) -> str:
    return run(*shoald.inside("skopeo", "--insecure-policy", *arguments), check=check)


def fsck(shoald: Daemon) -> dict[str, Any]:
    """Assert that every blob matches its digest and every tag resolves to a complete image. Return the registry's usage report."""
    for blob in (shoald.root / "images" / "blobs" / "sha256").iterdir():
        if len(blob.name) == 64:
            with blob.open("rb") as file:
                assert hashlib.file_digest(file, "sha256").hexdigest() == blob.name, blob
    for repository in json.loads(registry_request(shoald, "/v2/_catalog")[1])["repositories"]:
        status, tag_list = registry_request(shoald, f"/v2/{repository}/tags/list")
        assert status == 200
        for tag in json.loads(tag_list)["tags"]:
            _check_image(shoald, repository, tag)
    usage: dict[str, Any] = json.loads(shoald.curl("/shoal/v1/registry/usage"))
    return usage


def _check_image(shoald: Daemon, repository: str, name: str) -> None:
    """Assert that the manifest and everything that it references can be fetched."""
    status, manifest = registry_request(shoald, f"/v2/{repository}/manifests/{name}")
    assert status == 200, (repository, name, manifest)
    document = json.loads(manifest)
    for child in document.get("manifests", []):
        _check_image(shoald, repository, child["digest"])
    for blob in [document["config"], *document["layers"]] if "config" in document else []:
        status, _ = registry_request(shoald, f"/v2/{repository}/blobs/{blob['digest']}", "-o", "/dev/null")
        assert status == 200, (repository, name, blob)


def test_docker_pushes_pulls_and_runs_images(shoald: Daemon) -> None:
    name = f"{HOST}/team/app"
    for tag in ("1", "2"):
        shoald.docker("tag", "busybox", f"{name}:{tag}")
    push_output = shoald.docker("push", "--all-tags", name)
    digest = push_output.split("digest: ")[1].split()[0]
    assert "Layer already exists" in shoald.docker("push", f"{name}:1")
    shoald.docker("rmi", "-f", "busybox", f"{name}:1", f"{name}:2")
    assert f"Digest: {digest}" in shoald.docker("pull", f"{name}:1")
    assert shoald.docker("run", "--rm", f"{name}@{digest}", "echo", "works") == "works\n"
    assert "layers" in run(*shoald.inside("docker", "manifest", "inspect", "--insecure", f"{name}:2"))
    shoald.docker("tag", f"{name}:1", "busybox")
    assert "team/app" in shoald.shoal("registry", "ls").stdout
    assert shoald.shoal("registry", "tags", "team/app", "-q").stdout.split() == ["1", "2"]
    fsck(shoald)


def test_service_image_is_pinned_to_the_tag_digest(shoald: Daemon) -> None:
    shoald.docker("tag", "busybox", f"{HOST}/served:1")
    digest = shoald.docker("push", f"{HOST}/served:1").split("digest: ")[1].split()[0]
    shoald.docker("service", "create", "-d", "--name", "served", f"{HOST}/served:1", "sleep", "1000")
    image = shoald.docker("service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "served")
    assert image.strip() == f"{HOST}/served:1@{digest}"
    until(lambda: "Running" in shoald.docker("service", "ps", "served"), "the task is running")
    shoald.docker("service", "rm", "served")


def test_skopeo_copies_lists_and_deletes(shoald: Daemon, tmp_path: Path) -> None:
    loaded = f"docker-archive:{busybox_archive()}"
    skopeo(shoald, "copy", "--dest-tls-verify=false", loaded, f"docker://{HOST}/sk:1")
    repository = f"docker://{HOST}/sk"
    skopeo(shoald, "copy", "--dest-tls-verify=false", "--format", "v2s2", loaded, f"{repository}:docker")
    skopeo(
        shoald,
        "copy",
        "--dest-tls-verify=false",
        "--format",
        "oci",
        "--dest-compress-format",
        "zstd",
        loaded,
        f"{repository}:zstd",
    )
    assert json.loads(skopeo(shoald, "list-tags", "--tls-verify=false", repository))["Tags"] == ["1", "docker", "zstd"]
    assert json.loads(skopeo(shoald, "inspect", "--tls-verify=false", f"{repository}:docker"))["Name"] == f"{HOST}/sk"
    skopeo(shoald, "copy", "--src-tls-verify=false", f"{repository}:zstd", f"oci:{tmp_path / 'out'}:1")
    # deletes by digest, which the "docker" tag shares
    skopeo(shoald, "delete", "--tls-verify=false", f"{repository}:1")
    assert json.loads(skopeo(shoald, "list-tags", "--tls-verify=false", repository))["Tags"] == ["zstd"]
    fsck(shoald)


def test_buildah_pushes_and_pulls_images_and_indexes(shoald: Daemon, tmp_path: Path) -> None:
    storage = ("--root", str(tmp_path / "root"), "--runroot", str(tmp_path / "run"), "--storage-driver", "vfs")

    def buildah(*arguments: str) -> str:
        return run(*shoald.inside("buildah", *storage, *arguments))

    insecure, name = "--tls-verify=false", f"{HOST}/bu"
    loaded = buildah("pull", "-q", f"docker-archive:{busybox_archive()}").strip()
    buildah("push", "-q", insecure, loaded, f"docker://{name}:1")
    buildah("manifest", "create", "all")
    buildah("manifest", "add", insecure, "all", f"docker://{name}:1")
    buildah("manifest", "push", "-q", "--all", insecure, "all", f"docker://{name}:all")
    buildah("rmi", "-af")
    assert buildah("pull", "-q", insecure, f"{name}:all").strip() == loaded
    assert shoald.docker("run", "--rm", f"{name}:all", "echo", "works") == "works\n"


def test_external_address_requires_tls_and_credentials(shoald: Daemon, tmp_path: Path) -> None:
    address = f"{shoald.address}:{EXTERNAL_PORT}"
    assert "000" in run(
        *shoald.inside("curl", "-sS", "-m", "5", "-w", "%{http_code}", f"http://{address}/v2/"), check=False
    )

    def status(*options: str) -> str:
        return run(
            *shoald.inside("curl", "-skS", "-o", "/dev/null", "-w", "%{http_code}", *options, f"https://{address}/v2/")
        )

    assert (status(), status("-u", "me:wrong"), status("-u", "you:secret"), status("-u", "me:secret")) == (
        "401",
        "401",
        "401",
        "200",
    )
    options = ("--dest-creds", "me:secret", "--dest-tls-verify=false")
    skopeo(shoald, "copy", *options, f"docker-archive:{busybox_archive()}", f"docker://{address}/far:1")
    skopeo(
        shoald,
        "copy",
        "--dest-tls-verify=false",
        f"docker-archive:{busybox_archive()}",
        f"docker://{address}/far:2",
        check=False,
    )
    config = ("--config", str(tmp_path))
    refused = shoald.docker_result(*config, "login", "-u", "me", "-p", "wrong", address)
    assert refused.returncode != 0
    shoald.docker(*config, "login", "-u", "me", "-p", "secret", address)
    assert "Status: " in shoald.docker(*config, "pull", f"{address}/far:1")
    assert "unauthorized" in shoald.docker_result("pull", f"{address}/far:1").stderr
    assert json.loads(registry_request(shoald, "/v2/far/tags/list")[1])["tags"] == ["1"]


@pytest.mark.parametrize("text", ["0.0.0.0:5001", "example.com:5000", "nonsense"])
def test_insecure_or_invalid_listen_addresses_are_rejected(text: str) -> None:
    command = [sys.executable, "-m", "shoal", "daemon", "--check", "--registry", text]
    result = subprocess.run(command, capture_output=True, text=True, check=False, cwd=REPO)
    assert result.returncode != 0
    assert "registry" in result.stderr


def test_upload_resumes_after_a_crash(shoald: Daemon) -> None:
    data = os.urandom(3 << 20)
    digest = "sha256:" + hashlib.sha256(data).hexdigest()
    part, rest = shoald.directory / "part", shoald.directory / "rest"
    part.write_bytes(data[: 2 << 20])
    rest.write_bytes(data[2 << 20 :])
    response = run(*shoald.inside("curl", "-isS", "-X", "POST", f"http://{HOST}/v2/crash/blobs/uploads/"))
    location = next(line.split()[1] for line in response.splitlines() if line.lower().startswith("location:"))
    assert registry_request(shoald, location, *_upload_options("PATCH", part))[0] == 202
    shoald.kill()
    shoald.start()
    until(lambda: _is_registry_up(shoald), "the registry has restarted")
    assert registry_request(shoald, location)[0] == 204
    assert (
        registry_request(shoald, f"{location}?digest={urllib.parse.quote(digest)}", *_upload_options("PUT", rest))[0]
        == 201
    )
    assert registry_request(shoald, f"/v2/crash/blobs/{digest}", "-o", str(shoald.directory / "back"))[0] == 200
    assert (shoald.directory / "back").read_bytes() == data


def _is_registry_up(shoald: Daemon) -> bool:
    result = subprocess.run(
        shoald.inside("curl", "-sf", f"http://{HOST}/v2/_catalog"), capture_output=True, check=False
    )
    return result.returncode == 0


def test_kills_during_push_and_gc_lose_no_acknowledged_data(shoald: Daemon, tmp_path: Path) -> None:
    """Every acknowledged push must be intact afterwards, whatever operation was interrupted."""
    seed = int.from_bytes(os.urandom(4))
    rng = random.Random(seed)
    acknowledged = set[str]()
    for attempt in range(3):
        name = f"{HOST}/kill:{attempt}"
        blobs = [layer({f"{attempt}-{n}": rng.randbytes(300_000)}) for n in range(3)]
        file = tmp_path / "image.tar"
        file.write_bytes(archive(blobs, [name]))
        push = subprocess.Popen(
            shoald.inside(
                "skopeo",
                "--insecure-policy",
                "copy",
                "-q",
                "--dest-tls-verify=false",
                f"docker-archive:{file}",
                f"docker://{name}",
            ),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        if attempt % 2:
            shoald.curl(
                "/shoal/v1/registry/collect",
                "-d",
                '{"grace": 0, "untagged": true}',
                "-H",
                "Content-Type: application/json",
                check=False,
            )
        time.sleep(rng.random() * 0.4)  # randomizes the moment of the crash
        shoald.kill()
        if push.wait(20) == 0:
            acknowledged.add(str(attempt))
        shoald.start()
        until(lambda: _is_registry_up(shoald), "the registry has restarted")
        fsck(shoald)
        status, tag_list = registry_request(shoald, "/v2/kill/tags/list")
        assert acknowledged <= (set(json.loads(tag_list)["tags"]) if status == 200 else set())
    file.write_bytes(archive(blobs, [name]))
    skopeo(shoald, "copy", "--dest-tls-verify=false", f"docker-archive:{file}", f"docker://{name}")
    fsck(shoald)


def test_gc_removes_unreferenced_blobs(shoald: Daemon) -> None:
    data = shoald.directory / "loose"
    data.write_bytes(os.urandom(1 << 20))
    digest = hashlib.sha256(data.read_bytes()).hexdigest()
    assert (
        registry_request(shoald, f"/v2/loose/blobs/uploads/?digest=sha256:{digest}", *_upload_options("POST", data))[0]
        == 201
    )
    blob = shoald.root / "images" / "blobs" / "sha256" / digest
    assert blob.exists()
    assert "Removed" in shoald.shoal("registry", "gc", "-f").stdout
    assert registry_request(shoald, f"/v2/loose/blobs/sha256:{digest}")[0] == 404
    assert "2 per blob" in shoald.shoal("registry", "df").stdout


def test_full_disk_returns_507_and_leaves_no_partial_upload() -> None:
    with daemon("--registry", HOST, start=False) as node:
        node.root.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=40m", "tmpfs", str(node.root))
        try:
            node.start()
            until(lambda: _is_registry_up(node), "the registry responds")
            file = node.directory / "large"
            file.write_bytes(bytes(60 << 20))
            digest = hashlib.sha256(file.read_bytes()).hexdigest()
            path = f"/v2/full/blobs/uploads/?digest=sha256:{digest}"
            status, body = registry_request(node, path, *_upload_options("POST", file))
            assert status == 507
            assert "no space left on device" in json.loads(body)["errors"][0]["message"]
            assert [*(node.root / "registry" / "uploads").iterdir()] == []
            file.write_bytes(b"small")
            digest = hashlib.sha256(b"small").hexdigest()
            assert (
                registry_request(
                    node, f"/v2/full/blobs/uploads/?digest=sha256:{digest}", *_upload_options("POST", file)
                )[0]
                == 201
            )
        finally:
            node.stop()
            run("umount", "-l", str(node.root))


def test_pull_through_cache_serves_images_while_upstream_is_down(shoald: Daemon, tmp_path: Path) -> None:
    name = f"{HOST}/hub/team/app:1"
    file = tmp_path / "image.tar"
    file.write_bytes(archive([layer({"a": os.urandom(2 << 20)}), layer({"b": b"x"})], [f"{UPSTREAM}/team/app:1"]))
    with docker_registry(shoald, 5002):
        shoald.docker("load", "-i", str(file))
        shoald.docker("push", f"{UPSTREAM}/team/app:1")
        shoald.docker("rmi", f"{UPSTREAM}/team/app:1")
        shoald.docker("pull", name)
    until(lambda: _is_fully_cached(shoald, "hub/team/app"), "the image is fully cached")
    shoald.docker("rmi", name)
    assert "Downloaded newer image" in shoald.docker("pull", name)
    output = shoald.docker_result("pull", f"{HOST}/hub/team/app:2").stderr
    assert "upstream registry hub is unavailable, and 2 is not cached" in output
    assert "denied" in shoald.docker_result("push", name).stderr


def _is_fully_cached(shoald: Daemon, repository: str) -> bool:
    """Return whether the registry lists `repository` and this node holds all of the registry's blobs."""
    usage = json.loads(shoald.curl("/shoal/v1/registry/usage"))
    (node,) = usage["nodes"]
    return repository in {r["name"] for r in usage["repositories"]} and int(node["blobs"]) == int(usage["blobs"])


def test_loopback_serves_only_root_and_the_group_of_the_socket(shoald: Daemon) -> None:
    def request(uid: int, method: str, path: str) -> str:
        curl = ("curl", "-si", "--noproxy", "*", "-X", method, f"http://{HOST}/v2/{path}")
        return run(*shoald.inside("setpriv", f"--reuid={uid}", *curl))

    for uid in (0, pwd.getpwnam("daemon").pw_uid):
        assert "200 OK" in request(uid, "GET", "_catalog")
        assert "202 Accepted" in request(uid, "POST", "accounts/blobs/uploads/")

    unknown_uid = 54321
    for uid in (pwd.getpwnam("nobody").pw_uid, unknown_uid):
        assert "200 OK" in request(uid, "GET", "")
        for method, path in (("GET", "_catalog"), ("GET", "accounts/tags/list"), ("POST", "accounts/blobs/uploads/")):
            assert "only root and the group daemon" in request(uid, method, path)
