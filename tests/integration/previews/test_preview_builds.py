"""Tests that a preview's builds are confined to it whoever starts them, and that its removal deletes what they leave."""

import hashlib
import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from common.protocol.content_transfer import PREFIX_SIZE
from tests.harness.build_node import FOREIGN, BuildNode
from tests.harness.daemon import daemon
from tests.harness.images import busybox_archive
from tests.harness.plugins import DockerCli, requires_plugin
from tests.harness.wait import until

pytestmark = pytest.mark.long

REGISTRY = "localhost:5000"
OWN = f"{REGISTRY}/shop-pr-1/web"
USERS = {
    "ci": ("deploy", "--stack", "shop-pr"),
    "alice": ("deploy", "--stack", "shop"),
    "both": ("deploy", "--stack", "shop", "--stack", "shop-pr"),
    "boss": ("admin",),
}
PREVIEW_USERS = ("ci", "both", "boss")
FOREIGN_REPOSITORIES = ("shop/web", "shop-pr-2/web", "acme/pushed", "acme/unpushed")
COUNT_BUILDS = "FROM busybox\nRUN --mount=type=cache,target=/c echo >>/c/n && echo builds=$(wc -l </c/n) | tee /n"


def build(site: BuildNode, user: str, dockerfile: str, *tags: str, **query: str) -> str:
    return site.post(user, "/build", dockerfile.encode(), t=tags, **query)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BuildNode]:
    with daemon() as host:
        host.docker("swarm", "init", "--advertise-addr", host.address)
        host.stop()
        host.flags = ("--hosts", host.url, "--hosts", "tcp://127.0.0.1:2376", "--registry", REGISTRY)
        host.start()
        host.docker("load", "-i", str(busybox_archive()))
        node = BuildNode(host, tmp_path_factory.mktemp("site"))
        node.shoal("preview", "create", "shop-pr", "--domain", "preview.internal", "--max", "20")
        node.tokens = {
            name: node.shoal("user", "create", name, "--role", *role, "--token").strip() for name, role in USERS.items()
        }
        (node.directory / "ca.pem").write_text(host.docker("swarm", "ca"))

        for repository in FOREIGN_REPOSITORIES:
            dockerfile = f"FROM busybox\nLABEL name={repository}"
            assert "Successfully" in build(node, "boss", dockerfile, f"{REGISTRY}/{repository}", collectible="1")
        assert "digest:" in node.post("boss", f"/images/{REGISTRY}/acme/pushed/push", collectible="1")
        yield node


@pytest.mark.parametrize("user", PREVIEW_USERS)
@pytest.mark.parametrize("repository", FOREIGN_REPOSITORIES)
def test_preview_cannot_use_another_stacks_image(site: BuildNode, user: str, repository: str) -> None:
    image = f"{REGISTRY}/{repository}"
    assert FOREIGN in build(site, user, f"FROM {image}", OWN)
    assert "cannot also use tags" in build(site, user, "FROM busybox", OWN, image)
    assert "not allowed" in site.post(user, f"/images/{image}/tag", repo=OWN)
    assert "not allowed" in site.post(user, f"/images/{OWN}/push", source=image, tag="latest")
    assert "not allowed" in site.post(user, "/shoal/v1/content/recover", stack="shop-pr-1", tree="x", image=image)


@pytest.mark.parametrize("user", PREVIEW_USERS)
def test_build_cannot_use_the_host_or_other_content(site: BuildNode, user: str) -> None:
    assert "use network host" in build(site, user, "FROM busybox", OWN, networkmode="host")
    for stack in ("shop", "shop-pr-2"):
        assert "cannot also use" in site.post(user, "/shoal/v1/content/build", t=OWN, stack=stack, tree="x")


def test_production_and_the_group_cannot_build_for_each_other(site: BuildNode) -> None:
    assert "not allowed to use the image name" in build(site, "alice", "FROM busybox", f"{REGISTRY}/shop-pr-9-web")
    assert "shop-pr-9" not in site.shoal("preview", "ls", "-q")
    for repository in ("shop/web", "shop-pr-web", "shop-pr/project-files"):
        assert "shop-pr-NUMBER/NAME" in build(site, "ci", "FROM busybox", f"{REGISTRY}/{repository}")


def test_published_image_without_an_owner_is_a_valid_base(site: BuildNode) -> None:
    site.host.docker("tag", "busybox", f"{REGISTRY}/base")
    site.host.docker("push", f"{REGISTRY}/base")
    assert "Successfully" in build(site, "ci", f"FROM {REGISTRY}/base", OWN)
    assert "digest:" in site.post("ci", f"/images/{OWN}/push")


@requires_plugin("buildx")
def test_buildkit_build_is_confined(site: BuildNode, tmp_path: Path) -> None:
    docker = DockerCli(site.host, tmp_path)
    command = ("buildx", "build", "-t", "shop-pr-3-web", "-")
    assert FOREIGN in docker.run(*command, stdin=f"FROM {REGISTRY}/shop/web".encode()).stderr
    assert "shop-pr-3" in site.shoal("preview", "ls", "-q")
    assert "builds=1" in docker.run(*command, stdin=COUNT_BUILDS.encode()).stderr


@requires_plugin("compose")
@pytest.mark.parametrize(
    "settings",
    [
        {"build": ".", "image": "acme/production"},
        {},
        {"network_mode": "none", "volumes": ["data:/data"]},
        {"network_mode": "none"},
    ],
    ids=["build", "network", "volume", "container"],
)
def test_docker_compose_creates_nothing_for_a_preview(
    site: BuildNode, tmp_path: Path, settings: dict[str, object]
) -> None:
    def list_objects() -> set[str]:
        commands = (("images",), ("network", "ls"), ("volume", "ls"), ("ps", "-a"))
        return {name for command in commands for name in site.host.docker(*command, "-q").split()}

    project = {"services": {"web": {"image": "busybox", "command": "true", **settings}}, "volumes": {"data": {}}}
    (tmp_path / "compose.yaml").write_text(json.dumps(project))
    (tmp_path / "Dockerfile").write_text("FROM busybox")
    docker = DockerCli(site.host, tmp_path)
    before = list_objects()

    result = docker.run("compose", "-p", "shop-pr-8", "up", "-d", "--build", cwd=tmp_path)

    assert "run `shoal up -p shop-pr-8`" in result.stderr
    assert list_objects() <= before


def list_node_data(site: BuildNode) -> set[str]:
    images = site.host.docker("images", "-a", "--format", "{{.ID}} {{.Repository}}").splitlines()
    directories = [*site.host.root.glob("build/caches/*"), *site.host.root.glob("build/snapshots/*")]
    return {*images, *map(str, directories)}


def test_previews_share_the_cache_of_their_group_which_is_deleted_with_it(site: BuildNode) -> None:
    def count_builds(stack: str, **query: str) -> str:
        return build(site, "boss", COUNT_BUILDS, f"{REGISTRY}/{stack}/counter", **query)

    site.shoal("preview", "create", "other-pr", "--domain", "other.internal")
    for stack in ("shop", "blog-pr-web", "other-pr-1"):
        assert "Successfully" in count_builds(stack)
    before = list_node_data(site)

    for _ in range(2):
        site.shoal("preview", "create", "blog-pr", "--domain", "blog.internal")
        assert "builds=1" in build(site, "boss", COUNT_BUILDS + "\nRUN false", f"{REGISTRY}/blog-pr-1/counter")
        assert "Using cache" in count_builds("blog-pr-1")
        site.host.docker("tag", "busybox", f"{REGISTRY}/blog-pr-1/base")
        site.shoal("preview", "rm", "blog-pr-1")

        assert "Using cache" in count_builds("blog-pr-2")
        assert "builds=2" in build(site, "boss", COUNT_BUILDS + " && true", f"{REGISTRY}/blog-pr-2/counter")
        site.shoal("preview", "rm", "blog-pr-2", "blog-pr")
        until(lambda: list_node_data(site) == before, "only the group's data is deleted")


def test_token_deploys_a_new_preview_whose_uploads_stay_private(site: BuildNode) -> None:
    before = list_node_data(site)
    project = site.directory / "project"
    project.mkdir()
    (project / "key").write_text("secret")
    (project / "Dockerfile").write_text("FROM busybox AS a\nCOPY key /\nFROM busybox\nCOPY --from=a /key /built\n")
    web = {"build": ".", "command": "sleep 1000", "stop_grace_period": "0s", "volumes": ["./key:/key:ro"]}
    (project / "compose.yaml").write_text(json.dumps({"services": {"web": web}}))
    variables = ("SHOAL_HOST=tcp://127.0.0.1:2376", "SHOAL_CERT_PATH=.", f"SHOAL_TOKEN={site.tokens['ci']}")

    def shoal(*arguments: str) -> str:
        result = site.run("env", *variables, sys.executable, "-m", "shoal", *arguments)
        assert result.returncode == 0, result.stderr
        return result.stdout

    shoal("up", "-d", "-f", "project/compose.yaml", "-p", "shop-pr-5")
    assert shoal("exec", "shop-pr-5_web", "cat", "/built", "/key") == "secretsecret"
    prefix = hashlib.sha256(b"secret").digest()[:PREFIX_SIZE]
    for stack, bitmap in (("shop-pr-5", "AA=="), ("shop-pr-6", "AQ==")):
        assert bitmap in site.post("ci", "/shoal/v1/content/missing", prefix, stack=stack, tree="x")

    shoal("preview", "rm", "shop-pr-5", "shop-pr-6")
    until(
        lambda: all("/build/snapshots/" in each for each in list_node_data(site) ^ before),
        "the images and uploads are deleted, and only the group's cached steps stay",
    )


def test_task_cannot_run_a_local_image_that_another_deploy_built(site: BuildNode) -> None:
    assert "Successfully" in build(site, "boss", "FROM busybox\nLABEL local=1", "acme/local", collectible="1")
    web = {"image": "acme/local", "pull_policy": "never", "command": "sleep 1000"}
    (site.directory / "local.yaml").write_text(json.dumps({"services": {"web": web}}))
    site.run(sys.executable, "-m", "shoal", "-H", site.host.url, "up", "-d", "-f", "local.yaml", "-p", "shop-pr-7")

    until(lambda: FOREIGN in site.shoal("service", "ps", "--no-trunc", "shop-pr-7_web"), "the task is rejected")
    site.shoal("preview", "rm", "shop-pr-7")
