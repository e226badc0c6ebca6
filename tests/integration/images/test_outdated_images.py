"""Tests the check for outdated images, and that `shoal service upgrade` clears a notice without changing anything else."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from cli.api.urls import stack_api_path
from tests.harness.base_images import MovingBase, read_base_label, serve_registry
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_layer
from tests.harness.outdated_images import DAEMON_FLAGS, OutdatedStack
from tests.harness.registry import FakeRegistry, digest_of
from tests.harness.wait import until
from worker.images.distribution.platforms import host_platform

pytestmark = pytest.mark.skipif(host_platform().architecture != "amd64", reason="arm64 is the foreign platform")

DATA = ["data:/data"]


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon(*DAEMON_FLAGS) as instance:
        yield instance


@pytest.fixture
def registry(shoald: Daemon) -> Iterator[FakeRegistry]:
    with serve_registry(shoald) as served:
        yield served


@pytest.fixture
def stack(shoald: Daemon, registry: FakeRegistry, tmp_path: Path) -> Iterator[OutdatedStack]:
    stack = OutdatedStack(shoald, MovingBase(registry), tmp_path)
    yield stack
    shoald.shoal("stack", "rm", stack.name)


def _current_image(base: MovingBase) -> str:
    return f"{base.name}@{digest_of(base.registry.manifests[base.tag][1])}"


def _count_revisions(stack: OutdatedStack) -> int:
    return len(stack.shoald.call_api(stack_api_path(stack.name))["Revisions"])


def test_upgrade_changes_only_the_digest_of_one_service(stack: OutdatedStack, registry: FakeRegistry) -> None:
    old = _current_image(stack.base)
    stack.shoal("env", "set", "-p", stack.name, "MODE=old")
    stack.declare(
        db={"image": stack.base.name, "volumes": DATA, "environment": ["MODE=${MODE}"]},
        client={"image": stack.base.name},
        pinned={"image": old, "volumes": ["/tmp:/data"]},
    )
    stack.up()
    assert stack.check() == {}
    stack.shoal("service", "update", "-d", "--env-add", "DIRECT=1", f"{stack.name}_db")
    stack.shoal("env", "set", "-p", stack.name, "MODE=pending")
    before = stack.settings("db")

    stack.base.publish(2)
    registry.requests.clear()
    notices = stack.check()
    assert {method for method, path, _ in registry.requests if path != "/v2/"} == {"HEAD"}
    assert [*notices] == ["db"]
    assert notices["db"]["Text"].startswith(f"service {stack.name}_db has data")
    assert f"shoal service upgrade {stack.name}_db" in stack.shoal("status", stack.name)
    assert "pinned by digest" in stack.refuse_upgrade("pinned")
    assert "upgrade that service first" in stack.refuse_upgrade("client")
    assert stack.image("db") == old

    stack.upgrade("db")
    assert (stack.image("db"), stack.settings("db")) == (_current_image(stack.base), before)
    assert stack.image("client") == old
    assert [*stack.notices()] == ["client"]

    stack.shoal("rollback", "--yes", "-d", stack.name)
    assert stack.image("db") == old
    assert [*stack.notices()] == ["db"]


def test_index_that_moved_for_another_platform_is_cleared_without_an_update(stack: OutdatedStack) -> None:
    stack.declare(db={"image": stack.base.name, "volumes": DATA}, web={"build": "."})
    stack.up()
    before = [stack.spec("db"), stack.spec("web")]
    stack.move_only_other_platform()
    assert [*stack.check()] == ["db", "web"]

    assert "nothing restarts" in stack.upgrade("db")
    assert "nothing restarts" in stack.upgrade("web", "-f", stack.file)
    assert stack.notices() == stack.check() == {}
    assert [stack.spec("db"), stack.spec("web")] == before
    assert _count_revisions(stack) == 1

    stack.base.publish(2)
    assert [*stack.check()] == ["db", "web"]


def test_build_gets_a_newer_base_only_with_its_deployed_code(stack: OutdatedStack) -> None:
    stack.declare(app={"build": ".", "volumes": DATA}, other={"build": {"context": ".", "labels": ["other=1"]}})
    stack.up()
    before = [stack.settings("app"), stack.spec("other")]
    stack.base.publish(2)
    assert "newer base image" in stack.check()["app"]["Text"]

    assert "project's directory" in stack.refuse_upgrade("app")
    stack.base.write_context(stack.directory, "unreleased")
    assert "other files" in stack.refuse_upgrade("app", "-f", stack.file)

    stack.base.write_context(stack.directory)
    stack.upgrade("app", "-f", stack.file)
    assert read_base_label(stack.shoald, stack.image("app")) == "amd64 2"
    assert [stack.settings("app"), stack.spec("other")] == before
    assert [*stack.notices()] == [*stack.check()] == ["other"]

    upgraded = [stack.spec("app"), stack.spec("other")]
    stack.up()
    assert [stack.spec("app"), stack.spec("other")] == upgraded


def test_followed_stack_is_upgraded_without_its_pending_commit(stack: OutdatedStack) -> None:
    stack.declare(db={"image": stack.base.name, "volumes": DATA}, app={"build": ".", "volumes": ["uploads:/data"]})
    with stack.follow() as repository:
        commit = repository.git("rev-parse", "HEAD")
        before = [stack.settings("db"), stack.settings("app")]
        repository.commit({"code": "two"})
        stack.base.publish(2)
        assert [*stack.check()] == ["app", "db"]

        stack.upgrade("db")
        assert f"Checked out {commit[:7]}" in stack.upgrade("app")
        assert read_base_label(stack.shoald, stack.image("app")) == "amd64 2"
        assert [stack.settings("db"), stack.settings("app")] == before
        assert stack.notices() == {}
        assert stack.shoald.call_api(stack_api_path(stack.name))["Source"]["Commit"] == commit

        stack.shoal("stack", "sync", stack.name)
        assert read_base_label(stack.shoald, stack.image("app")) == "amd64 2"
        assert stack.image("db") == _current_image(stack.base)
        assert stack.check() == {}


def test_later_deploys_keep_a_rebuilt_base_only_after_its_upgrade(stack: OutdatedStack) -> None:
    def read_bases() -> list[str]:
        return [read_base_label(stack.shoald, stack.image(key)) for key in ("app", "worker")]

    app = {"build": ".", "image": "app", "volumes": DATA}
    stack.declare(app=app, worker={"image": "app", "volumes": ["uploads:/data"]})
    with stack.follow() as repository:
        stack.base.publish(2)
        assert "Digest" in stack.shoald.curl(f"/shoal/v1/cluster/services/{stack.name}_app/rebuild", "-XPOST")
        repository.commit({"code": "two"})
        stack.shoal("stack", "sync", stack.name)
        assert read_bases() == ["amd64 1", "amd64 1"]

        stack.upgrade("worker")
        repository.commit({"code": "three"})
        stack.shoal("stack", "sync", stack.name)
        assert read_bases() == ["amd64 2", "amd64 2"]


@pytest.mark.parametrize("is_built", [False, True])
def test_upgrade_is_refused_if_it_would_detach_the_data_of_an_image_volume(
    stack: OutdatedStack, registry: FakeRegistry, is_built: bool
) -> None:
    def publish(*paths: str) -> None:
        command = ["sh", "-c", f"echo 1 >{paths[0]}/rows; exec sleep infinity"]
        volumes: dict[str, object] = {path: {} for path in paths}
        registry.image(stack.base.tag, [busybox_layer()], Volumes=volumes, Cmd=command, StopSignal="KILL")

    publish("/old")
    source = {"build": "."} if is_built else {"image": stack.base.name}
    stack.declare(db=source | {"deploy": {}, "restart": "always"})
    stack.up()
    until(lambda: stack.name in stack.shoald.curl("/shoal/v1/cluster/pins"), "the volume's data is reported")
    before = stack.image("db")

    publish("/new")
    assert "detach the data in /old" in stack.refuse_upgrade("db", "-f", stack.file)
    assert stack.image("db") == before

    publish("/old", "/new")
    stack.upgrade("db", "-f", stack.file)
    assert stack.image("db") != before


def test_outage_keeps_the_notice_and_is_no_problem(stack: OutdatedStack, registry: FakeRegistry) -> None:
    stack.declare(web={"image": stack.base.name})
    stack.up()
    stack.base.publish(2)
    notices = stack.check()

    registry.outage_status = 503
    assert f"cannot check {stack.base.name}" in stack.shoal("image", "check")
    assert stack.notices() == notices != {}
    until(lambda: stack.shoald.call_api("/shoal/v1/cluster/status")["Level"] == "ok", "no problem remains")

    registry.outage_status = 0
    registry.rejects_head = True
    registry.requests.clear()
    assert stack.check() == {}
    assert {method for method, path, _ in registry.requests if path != "/v2/"} == {"HEAD"}


def test_private_tag_of_a_single_service_uses_stored_credentials(stack: OutdatedStack, registry: FakeRegistry) -> None:
    shoald = stack.shoald
    registry.token = "secret"
    login = shoald.shoal("registry", "login", "-u", "me", "--password-stdin", registry.host, stdin="right")
    assert login.returncode == 0, login.stderr
    stack.shoal("service", "create", "-d", "--name", "single", "--replicas", "0", stack.base.name)
    stack.base.publish(2)
    assert "shoal service upgrade single" in stack.shoal("image", "check")

    stack.shoal("service", "upgrade", "single")
    assert _current_image(stack.base) in json.dumps(shoald.call_api("/services/single")["Spec"])
    assert "single" not in stack.shoal("image", "check")
    stack.shoal("service", "rm", "single")
    stack.shoal("registry", "logout", registry.host)


def test_built_in_registry_is_checked_for_pushed_tags_but_not_for_builds(stack: OutdatedStack) -> None:
    image = f"localhost:5000/pushed-{stack.base.tag}:1"

    def push(code: str) -> None:
        stack.shoal("build", "-q", "-t", image, stack.base.write_context(stack.directory, code))
        stack.shoal("push", image)

    push("one")
    stack.declare(pushed={"image": image}, built={"build": {"dockerfile_inline": "FROM scratch\nCOPY code /"}})
    stack.up()
    push("two")
    stack.shoal("compose", "-f", stack.file, "build")
    assert [*stack.check()] == ["pushed"]

    stack.upgrade("pushed")
    assert stack.check() == {}


def test_turning_the_check_off_clears_its_notices(stack: OutdatedStack) -> None:
    stack.declare(web={"image": stack.base.name})
    stack.up()
    stack.base.publish(2)
    assert stack.check()

    stack.shoal("image", "check", "--daily", "off")
    assert stack.notices() == {}
    assert not stack.shoald.call_api("/shoal/v1/cluster/image-check")["Daily"]
    stack.shoal("image", "check", "--daily", "on")
