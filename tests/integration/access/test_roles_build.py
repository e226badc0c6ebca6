"""Tests that users with the deploy role build and push their own stacks' images, and can reach nothing else through a build."""

import base64
import hashlib
import io
import json
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from typing import Any

import pytest

from common.protocol.content_transfer import PREFIX_SIZE
from tests.harness.build_node import (
    FOREIGN,
    STACKS,
    BuildNode,
)
from tests.harness.certificates import CertificateAuthority
from tests.harness.daemon import daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until

COMPOSE = """
name: shop
services:
  web: {build: ., image: app, command: sleep 1000, stop_grace_period: 0s}
  twin: {build: ., command: sleep 1000, stop_grace_period: 0s}
  child:
    build:
      dockerfile_inline: FROM base
      additional_contexts: {base: "service:web"}
    command: sleep 1000
    stop_grace_period: 0s
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BuildNode]:
    with daemon() as host:
        host.docker("swarm", "init", "--advertise-addr", host.address)
        host.stop()
        directory, exposed = tmp_path_factory.mktemp("site"), f"{host.address}:5443"
        certificate, key = CertificateAuthority(directory / "registry").issue(
            "registry", use="server", address=host.address
        )
        registry = ("--registry", "localhost:5000", "--registry", exposed, "--insecure-registries", exposed)
        files = ("--registry-cert", str(certificate), "--registry-key", str(key))
        host.flags = ("--hosts", host.url, "--hosts", "tcp://0.0.0.0:2376", *registry, *files)
        host.start()
        host.docker("load", "-i", str(busybox_archive()))
        node = BuildNode(host, directory)
        node.tokens = {
            user: node.shoal("user", "create", user, "--role", "deploy", "--stack", stack, "--token").strip()
            for user, stack in STACKS.items()
        }
        (node.directory / "ca.pem").write_text(host.docker("swarm", "ca"))
        for user in ("bob", "eva"):
            assert "Successfully built" in node.build(user, f"FROM busybox\nRUN echo {user} >/private")
            assert "digest:" in node.post(user, f"/images/localhost:5000/{STACKS[user]}/test/push")
        yield node


def test_deploy_user_builds_and_deploys_with_a_token(site: BuildNode) -> None:
    (project := site.directory / "project").mkdir()
    (project / "compose.yaml").write_text(COMPOSE)
    (project / "Dockerfile").write_text("FROM busybox\nRUN echo built >/result\n")
    variables = ("SHOAL_HOST=tcp://127.0.0.1:2376", "SHOAL_CERT_PATH=.", f"SHOAL_TOKEN={site.tokens['alice']}")

    def shoal(*arguments: str) -> str:
        result = site.run("env", *variables, sys.executable, "-m", "shoal", *arguments)
        assert result.returncode == 0, result.stderr
        return result.stdout

    shoal("up", "-d", "-f", "project/compose.yaml")
    images = shoal("service", "ls", "--format", "{{.Image}}").split()
    assert sorted(images) == [f"localhost:5000/{name}:latest" for name in ("shop-child", "shop-twin", "shop/app")]
    assert shoal("exec", "shop_child", "cat", "/result") == "built\n"
    (project / "own.yaml").write_text("services: {web: {image: 'localhost:5000/shop/app'}}")
    for command in (["push"], ["build", "--push", "web"]):
        assert "digest:" in shoal("compose", "-f", "project/compose.yaml", "-f", "project/own.yaml", *command)
        compose = (sys.executable, "-m", "shoal", "compose", "-f", "project/compose.yaml")
        assert "use a name such as localhost:5000/shop/" in site.run("env", *variables, *compose, *command).stderr
    shoal("down", "-p", "shop")
    until(lambda: not site.host.docker("ps", "-aq").strip(), "all containers are removed")


def test_deploy_user_sends_project_files_that_other_users_cannot_read(site: BuildNode) -> None:
    (project := site.directory / "files").mkdir()
    (project / "conf").mkdir()
    (project / "conf/app.yml").write_text("version: 1")
    (project / "key").write_text("secret")
    service = "image: busybox, pull_policy: never, command: sleep 1000, stop_grace_period: 0s"
    (project / "compose.yaml").write_text(
        f"services: {{web: {{{service}, volumes: ['./key:/key:ro', './conf:/conf']}}}}"
    )

    def shoal(user: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        variables = ("SHOAL_HOST=tcp://127.0.0.1:2376", "SHOAL_CERT_PATH=.", f"SHOAL_TOKEN={site.tokens[user]}")
        return site.run("env", *variables, sys.executable, "-m", "shoal", *arguments)

    def deploy(user: str) -> subprocess.CompletedProcess[str]:
        return shoal(user, "up", "-d", "-f", "files/compose.yaml", "-p", STACKS[user])

    assert deploy("eva").returncode == 0
    assert shoal("eva", "exec", "shop-eu_web", "sh", "-c", "echo row >/conf/data; cat /key").stdout == "secret"
    (project / "conf/data").write_text("development")
    assert "would overwrite ./conf/data" in deploy("eva").stderr

    image = site.host.call_api("/services/shop-eu_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"]
    labeled = f"{{type: volume, source: v, target: /v, volume: {{labels: {{shoal.project-files: '{image}'}}}}}}"
    for mount in (f"{{type: image, source: '{image}', target: /stolen}}", labeled):
        (project / "compose.yaml").write_text(
            f"{{services: {{web: {{{service}, volumes: [{mount}]}}}}, volumes: {{v: }}}}"
        )
        assert "belongs to stack shop-eu" in deploy("alice").stderr
    assert FOREIGN in site.build("alice", f"FROM {image}")
    assert "is denied" in site.post("alice", "/shoal/v1/stacks/shop-eu/files/combine", tag="x")
    prefix = hashlib.sha256(b"secret").digest()[:PREFIX_SIZE]
    for user, bitmap in (("eva", "AA=="), ("alice", "AQ==")):
        assert bitmap in site.post(user, "/shoal/v1/content/missing", prefix, stack=STACKS[user], tree="x")
    refused = site.post("alice", "/shoal/v1/content/recover", stack="shop", tree="x", image=image)
    assert "is not allowed to use the image name" in refused
    for action in ("missing", "recover", "files", "build"):
        path = f"/shoal/v1/content/{action}"
        assert "is denied" in site.post("alice", path, stack="shop-eu", tree="x", t="localhost:5000/shop/x")
        assert "only send content for its stacks" in site.post("alice", path, tree="x", t="localhost:5000/shop/x")

    viewer = site.shoal("user", "create", "vera", "--role", "view", "--token").strip()
    manifest = f"https://{site.host.address}:5443/v2/shop-eu/project-files/manifests/{image.rpartition(':')[2]}"
    for user, token, status in (
        ("vera", viewer, "403"),
        ("alice", site.tokens["alice"], "403"),
        ("eva", site.tokens["eva"], "200"),
    ):
        assert (
            site.run("curl", "-sko", "/dev/null", "-w", "%{http_code}", "-u", f"{user}:{token}", manifest).stdout
            == status
        )

    loopback = "http://localhost:5000/v2"
    layer = json.loads(site.run("curl", "-sku", f"eva:{site.tokens['eva']}", manifest).stdout)["layers"][0]["digest"]
    for path in ("shop-eu/project-files/tags/list", f"project-files/blobs/{layer}?ns=shop-eu"):
        assert "DENIED" in site.run("curl", "-s", f"{loopback}/{path}").stdout
    mount = f"{loopback}/public/blobs/uploads/?mount={layer}"
    assert site.run("curl", "-sX", "POST", "-w", "%{http_code}", mount).stdout == "202"  # an ordinary upload starts
    assert {path.stat().st_mode & 0o777 for path in site.host.root.glob("build/caches/*/data/objects")} == {0o700}
    assert shoal("eva", "down", "-p", "shop-eu").returncode == 0
    until(lambda: not site.host.docker("ps", "-aq").strip(), "all containers are removed")


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ({"t": []}, "exactly one stack"),
        ({"t": "busybox"}, "not allowed to use the image name busybox"),
        ({"t": "shop/web"}, "not allowed to use the image name"),
        ({"t": "localhost:5000/unowned"}, "not allowed to use the image name"),
        ({"t": ["localhost:5000/shop/web", "localhost:5000/blog/test"]}, "not allowed to use the image name"),
        ({"t": "localhost:5000/shop-eu-web"}, "not allowed to use the image name"),
        ({"networkmode": "host"}, "use network host"),
        ({"networkmode": "bridge"}, "use network bridge"),
        ({"cgroupparent": "other"}, "set cgroup parent"),
        ({"cpushares": "2048"}, "set cpu shares"),
        ({"ulimits": '[{"Name": "rtprio", "Soft": 1, "Hard": 1}]'}, "set ulimits"),
        ({"version": "2"}, "BuildKit protocol"),
        ({"buildid": "upload-request:1"}, "BuildKit protocol"),
        ({"remote": "http://localhost:5000/v2/_catalog"}, "remote context"),
        ({"contexts": '{"x": "http://localhost:5000/v2/_catalog"}'}, "remote context"),
        ({"contexts": '{"x": "git://localhost:5000/x"}'}, "remote context"),
    ],
)
def test_build_option_is_rejected(site: BuildNode, query: dict[str, Any], message: str) -> None:
    assert message in site.build("alice", "FROM busybox", **query)


@pytest.mark.parametrize(
    ("instruction", "message"),
    [
        ("RUN --network=host true", "use network host"),
        ("RUN --security=insecure true", "always run unprivileged"),
        ("RUN --device=example.com/gpu true", "cannot access host devices"),
        ("ADD http://localhost:5000/v2/_catalog /", "add a URL"),
        ("ADD http://localhost:5000/x.git /", "add a URL"),
        ("COPY <<../escaped /\ntext\n../escaped", "invalid heredoc name"),
        ("FROM localhost:5000/blog/test", FOREIGN),
        ("FROM 127.0.0.1:5000/blog/test", FOREIGN),
        ("FROM localhost:5000/shop-eu/test", FOREIGN),
        ("COPY --from=localhost:5000/blog/test /private /", FOREIGN),
        ("RUN --mount=from=localhost:5000/blog/test,target=/m true", FOREIGN),
        ("RUN --mount=type=cache,from=localhost:5000/blog/test,target=/m true", FOREIGN),
        ("ONBUILD RUN --network=host true\nFROM first", "use network host"),
        ("RUN mknod /null c 1 3\nFROM scratch\nCOPY --from=first /null /", "not a regular file"),
    ],
)
def test_dockerfile_instruction_is_rejected(site: BuildNode, instruction: str, message: str) -> None:
    output = site.build("alice", f"FROM busybox AS first\n{instruction}\n")
    assert message in output
    assert "Successfully built" not in output


def test_device_node_is_not_read_as_dockerfile(site: BuildNode) -> None:
    entry, context = tarfile.TarInfo("Dockerfile"), io.BytesIO()
    entry.type, entry.devmajor, entry.devminor = tarfile.CHRTYPE, 1, 5  # /dev/zero
    with tarfile.open(fileobj=context, mode="w") as archive:
        archive.addfile(entry)
    assert "Cannot locate" in site.post("alice", "/build", context.getvalue(), t="localhost:5000/shop")


def test_other_stacks_local_images_are_unreachable_by_any_name(site: BuildNode) -> None:
    image = site.host.call_api("/images/localhost:5000/blog/test/json")
    site.host.docker("tag", image["Id"], "blog-web")
    for name in ("blog-web", image["RepoDigests"][0]):
        assert FOREIGN in site.build("alice", "FROM x", contexts=json.dumps({"x": f"docker-image://{name}"}))
    assert "failed to parse" in site.build("alice", f"FROM {image['Id'].removeprefix('sha256:')}")
    for source in (image["Id"], image["Id"][7:19], "localhost:5000/blog/test", "busybox"):
        assert "not allowed" in site.post("alice", f"/images/{source}/tag", repo="localhost:5000/shop/copy")


def test_private_image_on_the_node_requires_the_users_own_credentials(site: BuildNode) -> None:
    registry = f"{site.host.address}:5443"
    credentials = {registry: {"username": "bob", "password": site.tokens["bob"]}}
    header = f"X-Registry-Config: {base64.urlsafe_b64encode(json.dumps(credentials).encode()).decode()}"
    for _ in ("pulled", "already on the node"):
        assert "Successfully built" in site.build(
            "bob", f"FROM {registry}/blog/test", header=header, t="localhost:5000/blog/derived"
        )
    assert "denied" in site.build("alice", f"FROM {registry}/blog/test")


def test_only_own_repositories_can_be_tagged_and_pushed(site: BuildNode) -> None:
    assert "Successfully built" in site.build("alice", "FROM busybox\nLABEL a=b")
    for target in ("busybox", "localhost:5000/blog/test", "localhost:5000/shop-eu/test", "localhost:5001/shop"):
        assert "not allowed" in site.post("alice", "/images/localhost:5000/shop/test/tag", repo=target)
        assert "not allowed" in site.post("alice", f"/images/{target}/push")
        assert "not allowed" in site.post("alice", f"/images/{target}/push", source="localhost:5000/shop/test")
        assert "not allowed" in site.post("alice", "/images/localhost:5000/shop/copy/push", source=target)
    assert site.post("alice", "/images/localhost:5000/shop/test/tag", repo="localhost:5000/shop_new") == ""
    output = site.post("alice", "/images/localhost:5000/shop_new/push")
    assert "digest:" in output
    assert "Mounted from" not in output


def test_layer_cache_is_separate_for_each_stack(site: BuildNode) -> None:
    dockerfile = "FROM busybox\nRUN echo bob >/private"
    assert "Using cache" in site.build("bob", dockerfile)
    assert "Using cache" not in site.build("alice", dockerfile, cachefrom='["localhost:5000/blog/test"]')
    assert "Using cache" not in site.build("eva", dockerfile, t="localhost:5000/shop-eu/other")
    assert "Using cache" not in site.host.curl("/build", "--data-binary", dockerfile)


def test_cache_mounts_are_separate_for_each_stack(site: BuildNode) -> None:
    def run_with_cache_mount(user: str, command: str) -> str:
        dockerfile = f"FROM busybox\nRUN --mount=type=cache,target=/c {command}"
        return site.build(user, dockerfile, t=f"localhost:5000/{STACKS[user]}/cache")

    assert "Successfully built" in run_with_cache_mount("bob", "touch /c/file")
    assert "Successfully built" in run_with_cache_mount("bob", "test -e /c/file")
    assert "non-zero code" in run_with_cache_mount("alice", "test -e /c/file")


def test_commands_cannot_reach_containers_and_leave_none_behind(site: BuildNode) -> None:
    container = site.host.launch("neighbor", "httpd", "-f", "-p", "80")
    address = site.host.call_api(f"/containers/{container}/json")["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]
    dockerfile = f"FROM busybox\nRUN nc -w 1 {address} 80 </dev/null"
    until(
        lambda: "Successfully built" in site.host.curl("/build?forcerm=1", "--data-binary", dockerfile),
        "an admin connects",
    )
    output = site.build("alice", dockerfile, rm="0")
    site.host.remove_containers(container)
    assert "non-zero code" in output
    assert site.host.docker("ps", "-aq").strip() == ""


def test_commands_have_a_process_limit(site: BuildNode) -> None:
    command = "cat /sys/fs/cgroup/pids.max /sys/fs/cgroup/pids/pids.max 2>/dev/null | grep -x 4096"
    assert "Successfully built" in site.build("alice", f"FROM busybox\nRUN {command}")
