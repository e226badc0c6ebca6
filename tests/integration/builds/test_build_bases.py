"""Tests which base image a build or deploy gets after its tag has moved, and which platform a lookup by name gets."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from cli.api.urls import stack_api_path
from tests.harness.base_images import MovingBase, read_base_label, serve_registry
from tests.harness.daemon import Daemon, daemon
from tests.harness.registry import FakeRegistry
from tests.harness.wait import until
from worker.images.distribution.platforms import host_platform

pytestmark = pytest.mark.skipif(host_platform().architecture != "amd64", reason="arm64 is the foreign platform")


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon("--registry", "localhost:5000") as instance:
        yield instance


@pytest.fixture
def registry(shoald: Daemon) -> Iterator[FakeRegistry]:
    with serve_registry(shoald) as served:
        yield served


@pytest.fixture
def base(registry: FakeRegistry) -> MovingBase:
    return MovingBase(registry)


class Site:
    """Builds and deploys one context. Its services have no replicas, because the base has no program."""

    def __init__(self, shoald: Daemon, base: MovingBase, directory: Path) -> None:
        self.shoald = shoald
        self.base = base
        self.directory = directory
        self.context = base.write_context(directory)
        self.stack = f"s{base.tag}"
        self.output = ""

    def shoal(self, *arguments: str) -> str:
        result = self.shoald.shoal(*arguments)
        assert result.returncode == 0, result.stderr
        self.output = result.stdout + result.stderr
        return result.stdout.strip()

    def build(self, *flags: str) -> str:
        return read_base_label(self.shoald, self.shoal("build", "-q", *flags, self.context))

    def create(self, *flags: str) -> str:
        return read_base_label(self.shoald, self.shoal("create", *flags, self.base.name))

    def declare(self, **services: dict[str, object]) -> None:
        complete = {name: {"build": ".", "deploy": {"replicas": 0}, **keys} for name, keys in services.items()}
        project = {"name": self.stack, "services": complete, "volumes": {"data": {}}}
        (self.directory / "compose.yaml").write_text(json.dumps(project))

    def compose(self, *arguments: str) -> None:
        self.shoal("compose", "-f", str(self.directory / "compose.yaml"), *arguments)

    def up(self, *flags: str, code: str = "") -> None:
        if code:
            self.base.write_context(self.directory, code)
        self.compose("up", "-d", *flags)

    def image(self, service: str) -> str:
        spec = self.shoald.call_api(f"/services/{self.stack}_{service}")["Spec"]
        return str(spec["TaskTemplate"]["ContainerSpec"]["Image"])

    def deployed(self, service: str) -> str:
        return read_base_label(self.shoald, self.image(service))

    def forget_bases(self, service: str) -> None:
        """Make the deployed image look like one that 0.7.0 has built."""
        path = stack_api_path(self.stack, "images")
        self.shoald.call_api(path, "POST", body={"Images": []}, image=self.image(service), bases="1")


@pytest.fixture
def site(shoald: Daemon, base: MovingBase, tmp_path: Path) -> Site:
    return Site(shoald, base, tmp_path / "site")


def test_build_checks_a_tag_that_only_builds_have_pulled(site: Site, base: MovingBase) -> None:
    assert site.build() == "amd64 1"
    base.registry.requests.clear()
    assert site.build() == "amd64 1"
    assert [method for method, path, _ in base.registry.requests if path != "/v2/"] == ["HEAD"]

    base.publish(2)
    assert site.build() == "amd64 2"
    assert read_base_label(site.shoald, base.name) == "amd64 1", "containers that use the tag keep their image"


@pytest.mark.parametrize("command", ["pull", "tag"])
def test_tag_that_the_user_has_set_is_not_checked(site: Site, base: MovingBase, command: str) -> None:
    site.build()
    site.shoal(command, *[base.name] * (2 if command == "tag" else 1))
    base.publish(2)
    base.registry.requests.clear()

    assert site.build() == "amd64 1"
    assert base.registry.requests == []
    assert site.build("--pull") == "amd64 2"


def test_classic_build_uses_the_local_tag(site: Site, base: MovingBase) -> None:
    site.build()
    base.publish(2)
    site.build()
    base.registry.requests.clear()

    client = site.shoald.client()
    image, _ = client.images.build(path=site.context, rm=True)
    client.close()

    assert image.labels["base"] == "amd64 1"
    assert base.registry.requests == []


@pytest.mark.parametrize(
    ("failure", "value"), [("outage_status", 503), ("outage_status", 429), ("limits_pulls", True), ("hangs", True)]
)
def test_build_uses_the_newest_copy_if_the_registry_fails(
    site: Site, base: MovingBase, failure: str, value: object
) -> None:
    site.build()
    base.publish(2)
    site.build()
    base.publish(3)
    setattr(base.registry, failure, value)
    base.registry.requests.clear()

    assert site.build() == "amd64 2"
    assert "so the build uses this node's copy" in site.output
    assert len([path for _, path, _ in base.registry.requests if path != "/v2/"]) <= 2, "it does not retry"


def test_build_for_another_platform_does_not_decide_later_ones(site: Site, base: MovingBase) -> None:
    assert site.build("--platform", "linux/arm64") == "arm64 1"
    assert site.build() == "amd64 1"

    base.registry.outage_status = 503
    assert site.build("--platform", "linux/arm64") == "arm64 1"
    assert site.build() == "amd64 1"


def test_container_gets_the_requested_platform_or_else_the_nodes(site: Site, base: MovingBase) -> None:
    assert site.build("--platform", "linux/arm64") == "arm64 1"
    assert site.create() == "amd64 1"

    assert site.create("--platform", "linux/arm64") == "arm64 1"
    assert site.create("--platform", "linux/amd64") == "amd64 1"


def test_container_gets_the_platform_that_the_user_pulled(site: Site, base: MovingBase) -> None:
    site.shoal("pull", "--platform", "linux/arm64", base.name)

    assert site.create() == "arm64 1"
    assert "does not match the detected host platform" in site.output


def test_image_of_another_platform_stays_if_no_registry_has_a_better_one(site: Site, base: MovingBase) -> None:
    base.publish(1, ("arm64",))
    site.shoal("pull", "--platform", "linux/arm64", base.name)

    assert site.build() == "arm64 1"
    assert site.create() == "arm64 1"
    assert site.shoald.shoal("create", "--platform", "linux/amd64", base.name).returncode != 0


def test_only_a_changed_service_without_data_gets_the_new_base(site: Site, base: MovingBase) -> None:
    site.declare(web={}, db={"build": {"context": ".", "args": {"A": "1"}}, "volumes": ["data:/data"]})
    site.up()
    base.publish(2)
    base.registry.requests.clear()

    site.up()
    assert (site.deployed("web"), base.registry.requests) == ("amd64 1", [])

    site.up(code="two")
    assert (site.deployed("web"), site.deployed("db")) == ("amd64 2", "amd64 1")
    assert "run `shoal up --build --pull always --no-deps db`" in site.output

    site.up("--build", "--pull", "always", "--no-deps", "db")
    assert site.deployed("db") == "amd64 2"
    assert "WARNING: service" not in site.output


def test_service_with_data_keeps_its_base_on_a_node_with_another_copy(site: Site, base: MovingBase) -> None:
    site.declare(migrate={}, db={"volumes": ["data:/data"]})
    site.up()
    site.shoald.docker("rmi", "-f", base.name)
    base.publish(2)
    assert site.build() == "amd64 2"

    site.up(code="two")
    assert (site.deployed("migrate"), site.deployed("db")) == ("amd64 1", "amd64 1")

    site.compose("down")
    site.up(code="three")
    assert site.deployed("db") == "amd64 1"


def test_service_with_data_keeps_the_base_of_a_service_that_it_extends(site: Site, base: MovingBase) -> None:
    child = {"dockerfile_inline": "FROM parent\nLABEL child=1", "additional_contexts": {"parent": "service:parent"}}
    site.declare(parent={}, db={"build": child, "volumes": ["data:/data"]})
    site.up()
    base.publish(2)

    site.up(code="two")

    assert site.deployed("db") == "amd64 1"
    assert "--no-deps parent db`" in site.output


def test_requested_pull_reaches_a_service_with_data_until_a_rollback(site: Site, base: MovingBase) -> None:
    site.declare(db={"volumes": ["data:/data"]})
    site.up()
    base.publish(2)

    site.compose("build", "--pull")
    site.up(code="two")
    assert site.deployed("db") == "amd64 2"

    site.shoal("stack", "rollback", "--detach", "--to", "1", site.stack)
    site.up(code="three")
    assert site.deployed("db") == "amd64 1"

    site.shoal("pull", base.name)
    site.up(code="four")
    assert site.deployed("db") == "amd64 2"


def test_return_to_an_older_base_gets_a_warning(site: Site, base: MovingBase) -> None:
    site.shoal("pull", base.name)
    site.declare(web={})
    base.publish(2)
    site.up("--pull", "always")
    assert site.deployed("web") == "amd64 2"

    site.up(code="two")

    assert site.deployed("web") == "amd64 1"
    assert "WARNING: service web returns to an older base image" in site.output


def test_service_with_data_stays_on_the_nodes_tag_without_a_cluster_registry(tmp_path: Path) -> None:
    with daemon() as shoald, serve_registry(shoald) as registry:
        site = Site(shoald, MovingBase(registry), tmp_path)
        site.declare(web={}, db={"build": {"context": ".", "args": {"A": "1"}}, "volumes": ["data:/data"]})
        site.up()
        site.base.publish(2)

        site.up(code="two")

        assert (site.deployed("web"), site.deployed("db")) == ("amd64 2", "amd64 1")
        assert "service db has data, so it keeps its base image" in site.output


def test_requested_pull_lasts_without_a_cluster_registry(tmp_path: Path) -> None:
    with daemon() as shoald, serve_registry(shoald) as registry:
        site = Site(shoald, MovingBase(registry), tmp_path)
        site.declare(db={"volumes": ["data:/data"]})
        site.up()
        site.base.publish(2)
        site.up("--build", "--pull", "always")
        site.base.publish(3)

        site.up(code="two")
        assert site.deployed("db") == "amd64 2"

        site.shoal("pull", site.base.name)
        site.up(code="three")
        assert site.deployed("db") == "amd64 3"


def test_earlier_pull_does_not_take_a_service_with_data_back_after_down(site: Site, base: MovingBase) -> None:
    site.shoal("pull", base.name)
    site.declare(db={"volumes": ["data:/data"]})
    base.publish(2)
    site.up("--pull", "always")
    site.compose("down")

    site.up(code="two")

    assert site.deployed("db") == "amd64 2"


def test_data_that_outlived_the_record_of_its_build_stays_on_the_nodes_tag(site: Site, base: MovingBase) -> None:
    site.declare(db={"volumes": ["data:/data"], "deploy": {"replicas": 1}})
    site.shoald.shoal("compose", "-f", str(site.directory / "compose.yaml"), "up", "-d")  # its task fails
    until(lambda: f"{site.stack}_data" in site.shoal("volume", "ls", "-q"), "the volume exists")
    image = site.image("db")
    site.compose("down")
    site.shoal("registry", "rm", image)
    site.declare(db={"volumes": ["data:/data"]})
    base.publish(2)

    site.up(code="two")

    assert site.deployed("db") == "amd64 1"


def test_new_service_with_data_starts_on_the_current_base(site: Site, base: MovingBase) -> None:
    site.build()
    base.publish(2)
    site.declare(db={"volumes": ["data:/data"]})

    site.up()

    assert site.deployed("db") == "amd64 2"


def test_lost_base_fails_with_a_command_for_only_that_service(site: Site, base: MovingBase) -> None:
    site.declare(db={"volumes": ["data:/data"]})
    site.up()
    site.shoald.docker("rmi", "-f", base.name)
    base.registry.manifests.clear()
    base.publish(2)
    base.write_context(site.directory, "two")

    result = site.shoald.shoal("compose", "-f", str(site.directory / "compose.yaml"), "up", "-d")

    assert result.returncode != 0
    assert "run `shoal up --build --pull always --no-deps db`" in result.stderr
    site.up("--build", "--pull", "always", "--no-deps", "db")
    assert site.deployed("db") == "amd64 2"


def test_change_from_an_unrecorded_base_gets_a_warning(site: Site, base: MovingBase) -> None:
    site.declare(db={"volumes": ["data:/data"]})
    site.up()
    base.publish(2)

    site.forget_bases("db")
    site.up(code="two")
    assert site.deployed("db") == "amd64 1"
    assert "WARNING: service" not in site.output

    site.forget_bases("db")
    site.shoald.docker("rmi", "-f", base.name)
    site.up(code="three")
    assert "WARNING: service db gets another base image" in site.output


@pytest.mark.parametrize("relation", ["shares", "extends"])
def test_partial_deploy_gives_no_new_base_to_a_service_with_data(site: Site, base: MovingBase, relation: str) -> None:
    shared = {"image": site.stack, "pull_policy": "build"}
    child = {"dockerfile_inline": "FROM parent\nLABEL child=1", "additional_contexts": {"parent": "service:web"}}
    db = shared if relation == "shares" else {"build": child}
    site.declare(web={**shared}, db={**db, "volumes": ["data:/data"]})
    site.up()
    base.publish(2)

    site.up("web", code="two")
    site.up()

    assert site.deployed("db") == "amd64 1"
