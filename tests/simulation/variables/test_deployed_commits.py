"""Tests the stops for an older commit, for another repository and for unfetched files, with real clones."""

import itertools
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cli.stack.deployed.node import DeployTargetNode
from common.model import Stack, StackVariables
from manager.store.base import PutObject
from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

UP = "up -d"
UNDO = "would undo it"
TAKEOVER = "belongs to another project"
UNCHECKED = "Git cannot read this checkout to compare it"
POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'a' * 64}\nsize 12345\n"
SHALLOW = ("--depth=1",)


class Clone(Checkout):
    def git(self, *arguments: str) -> str:
        identity = ("-c", "user.name=n", "-c", "user.email=e@x")
        command = ["git", "-C", str(self.directory), *identity, *arguments]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    def deploy_quietly(self) -> None:
        output = self.shoal(UP)
        assert "WARNING" not in output
        assert "last deployed" not in output


class Remote:
    """Holds a repository whose commits are each a minute later than the last one."""

    def __init__(self, laptop: Checkout, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._cluster = laptop.cluster
        self._root = root
        self._monkeypatch = monkeypatch
        self._numbers = itertools.count(1)
        root.mkdir()
        self.repository = GitRepository(root / "origin")

    def tick(self) -> None:
        self._monkeypatch.setenv("GIT_COMMITTER_DATE", f"{1_700_000_000 + 60 * next(self._numbers)} +0000")

    def commit(self, files: dict[str, str]) -> None:
        self.tick()
        self.repository.commit(files)

    def release(self, version: str, rest: str = "") -> None:
        web = f"web: {{image: app, environment: [V={version}], volumes: ['data:/data']}}"
        self.commit({"compose.yaml": f"name: shop\nservices: {{{web}, {rest}}}\nvolumes: {{data: {{}}}}"})

    def clone(self, *options: str) -> Clone:
        clone = Clone(self._cluster, self._root / f"clone{next(self._numbers)}")
        clone.git("clone", "-q", *options, f"file://{self.repository.directory}", ".")
        return clone


@pytest.fixture
def remote(laptop: Checkout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Remote:
    remote = Remote(laptop, tmp_path / "shop", monkeypatch)
    remote.release("1")
    return remote


@pytest.fixture
def blog(laptop: Checkout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Remote:
    remote = Remote(laptop, tmp_path / "blog", monkeypatch)
    remote.release("blog")
    return remote


@pytest.mark.parametrize("options", [(), SHALLOW])
@pytest.mark.parametrize("distance", [1, 3])
def test_older_clone_stops(remote: Remote, options: tuple[str, ...], distance: int) -> None:
    older = remote.clone(*options)
    for number in range(distance):
        remote.release(f"2.{number}", "worker: {image: app}")
    remote.clone(*options).deploy_quietly()

    assert f"{UNDO} and remove worker" in older.shoal(UP, 1)
    assert older.revision() == 1
    older.shoal(f"{UP} --yes")
    older.deploy_quietly()
    assert older.environment() == {"V": "1"}


@pytest.mark.parametrize("options", [(), SHALLOW])
def test_later_commits_reverts_and_force_pushes_pass(remote: Remote, options: tuple[str, ...]) -> None:
    remote.clone(*options).deploy_quietly()
    remote.release("2")
    remote.release("3")
    remote.clone(*options).deploy_quietly()

    remote.tick()
    remote.repository.git("revert", "--no-edit", "HEAD")
    remote.clone(*options).deploy_quietly()

    remote.repository.git("reset", "--hard", "HEAD~2")
    remote.release("4")
    detached = remote.clone(*options)
    detached.git("checkout", "--detach")
    detached.deploy_quietly()
    assert detached.environment() == {"V": "4"}


def test_own_checkout_can_amend_but_not_go_back(remote: Remote) -> None:
    remote.release("2")
    laptop = remote.clone()
    laptop.deploy_quietly()
    laptop.write({"compose.yaml": "services: {web: {image: other, volumes: ['data:/data']}}\nvolumes: {data: {}}"})
    remote.tick()
    laptop.git("commit", "-a", "--amend", "--no-edit")
    laptop.deploy_quietly()

    laptop.git("checkout", "HEAD~1")
    assert UNDO in laptop.shoal(UP, 1)


def test_newer_commit_of_a_stale_clone_or_another_branch_stops(remote: Remote) -> None:
    stale = remote.clone()
    remote.release("2")
    remote.clone().deploy_quietly()
    remote.tick()
    stale.git("commit", "--allow-empty", "-m", "local")
    assert UNDO in stale.shoal(UP, 1)

    remote.repository.git("checkout", "-b", "feature", "HEAD~1")
    remote.release("feature")
    assert UNDO in remote.clone().shoal(UP, 1)


def test_stop_for_another_branch_names_it(remote: Remote) -> None:
    main = remote.clone()
    remote.repository.git("checkout", "-b", "feature")
    remote.release("feature")
    remote.clone().deploy_quietly()

    output = main.shoal(UP, 1)
    assert "Merge branch feature first. If it was squashed" in output
    assert "git pull" not in output


def test_older_commit_that_changes_nothing_passes(remote: Remote) -> None:
    older = remote.clone()
    remote.commit({"README": "text"})
    remote.clone().deploy_quietly()
    older.deploy_quietly()


@pytest.mark.parametrize("options", [(), SHALLOW])
def test_older_clone_stops_after_it_has_deployed_an_unchanged_service(remote: Remote, options: tuple[str, ...]) -> None:
    remote.release("1", "db: {image: app}")
    older = remote.clone(*options)
    remote.release("2", "db: {image: app}")
    remote.clone(*options).deploy_quietly()

    older.shoal(f"{UP} db")
    assert UNDO in older.shoal(UP, 1)
    assert older.environment() == {"V": "2"}


def test_older_clone_stops_after_it_has_deployed_without_a_build(remote: Remote) -> None:
    compose = "name: shop\nservices: {web: {build: .}}"
    remote.commit({"compose.yaml": compose, "Dockerfile": "FROM scratch\nLABEL image=1\n"})
    older = remote.clone()
    remote.commit({"Dockerfile": "FROM scratch\nLABEL image=2\n"})
    remote.clone().deploy_quietly()

    older.shoal(f"{UP} --no-build")
    assert UNDO in older.shoal(UP, 1)


@pytest.mark.parametrize("version", ["2", "crash"])
def test_commit_that_the_stack_has_returned_to_passes(remote: Remote, version: str) -> None:
    older = remote.clone()
    older.shoal("up --wait")
    remote.release(version)
    newer = remote.clone()
    newer.shoal("up --wait", 1 if version == "crash" else 0)
    if version != "crash":
        newer.shoal("rollback")
    assert UNDO not in older.shoal(f"{UP} --force-recreate")


def test_revision_of_an_earlier_release_is_compared_by_ancestry(remote: Remote) -> None:
    remote.release("2")
    laptop = remote.clone()
    laptop.deploy_quietly()
    (stack,) = laptop.cluster.world.view.all(Stack)
    revisions = [replace(revision, project_deploys=[]) for revision in stack.revisions]
    laptop.cluster.world.commit(PutObject(replace(stack, revisions=revisions, file_sets=[])))

    teammate = remote.clone()
    teammate.git("checkout", "HEAD~1")
    assert UNDO in teammate.shoal(UP, 1)


def test_two_repositories_with_their_own_services_share_a_stack(remote: Remote, blog: Remote) -> None:
    shop = remote.clone()
    shop.deploy_quietly()
    blog.commit({"compose.yaml": "name: shop\nservices: {grafana: {image: app}}"})
    monitoring = blog.clone()
    monitoring.deploy_quietly()
    remote.release("2")
    remote.clone().deploy_quietly()
    monitoring.shoal("down")
    assert UNDO in shop.shoal(UP, 1)


@pytest.mark.parametrize(
    "command",
    [UP, "down -v", "down web", "compose stop", "compose kill web", "compose kill -s HUP", "compose rm -fs"],
)
def test_another_repository_needs_the_flag(remote: Remote, blog: Remote, command: str) -> None:
    shop = remote.clone()
    shop.shoal("up --wait")
    shop.shoal("stack strict off shop")
    before = shop.service()
    other = blog.clone()
    output = other.shoal(command, 1)
    assert TAKEOVER in output
    assert "git pull" not in output
    assert shop.service() == before
    if "HUP" not in command:  # the simulation has no containers to signal
        assert TAKEOVER in other.shoal(f"{command} --yes")


def test_takeover_is_confirmed_once(remote: Remote, blog: Remote) -> None:
    remote.clone().deploy_quietly()
    blog.clone().shoal(f"{UP} --yes")
    blog.release("2")
    blog.clone().deploy_quietly()
    assert TAKEOVER in remote.clone().shoal(UP, 1)


def test_data_stays_protected_until_it_is_removed(remote: Remote, blog: Remote) -> None:
    older = remote.clone()
    remote.release("2")
    shop = remote.clone()
    shop.shoal("up --wait")
    shop.shoal("down")
    assert TAKEOVER in blog.clone().shoal(UP, 1)
    assert UNDO in older.shoal(UP, 1)

    shop.deploy_quietly()
    shop.shoal("down -v")
    assert not shop.cluster.world.view.count(StackVariables)
    blog.clone().deploy_quietly()


def test_unknown_origin_new_remote_and_local_clone_are_not_another_repository(remote: Remote, tmp_path: Path) -> None:
    laptop = remote.clone()
    laptop.git("remote", "remove", "origin")
    laptop.deploy_quietly()
    remote.release("2")
    teammate = remote.clone()
    teammate.deploy_quietly()

    local = Clone(laptop.cluster, tmp_path / "local")
    local.git("clone", "-q", str(teammate.directory), ".")
    local.deploy_quietly()
    teammate.shoal("down")


@pytest.mark.parametrize("url", ["git@github-work:acme/shop.git", "ssh://git@ssh.github.com:443/acme/shop.git"])
def test_another_hostname_is_not_another_repository(remote: Remote, url: str) -> None:
    def clone(origin: str) -> Clone:
        cloned = remote.clone()
        cloned.git("remote", "set-url", "origin", origin)
        return cloned

    older = clone(url)
    remote.release("2")
    clone("https://github.com/acme/shop").deploy_quietly()
    assert UNDO in older.shoal(UP, 1)

    remote.release("3")
    clone(url).deploy_quietly()
    assert TAKEOVER in clone("https://github.com/other/shop").shoal(UP, 1)


def test_directories_of_one_repository_clash_only_while_both_have_the_project(remote: Remote) -> None:
    remote.commit({f"{name}/shop/compose.yaml": f"services: {{web: {{image: {name}}}}}" for name in ("one", "two")})
    clone = remote.clone()
    root = clone.directory
    clone.directory = root / "one/shop"
    clone.deploy_quietly()
    clone.directory = root / "two/shop"
    assert TAKEOVER in clone.shoal(UP, 1)
    (root / "one/shop/compose.yaml").unlink()
    clone.deploy_quietly()


def assume_other_owner(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", "/dev/null")  # the machine may trust every directory
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")


@pytest.mark.parametrize("command", [UP, "down -v", "compose stop", "compose kill web", "compose rm -fs"])
def test_unreadable_checkout_needs_the_flag(
    remote: Remote, blog: Remote, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    shop = remote.clone()
    shop.shoal("up --wait")
    shop.shoal("stack strict off shop")
    before = shop.service()
    other = blog.clone()
    assume_other_owner(monkeypatch)

    output = other.shoal(command, 1)
    assert f"--add safe.directory {other.directory}`" in output.partition(UNCHECKED)[2]
    assert shop.service() == before
    assert UNCHECKED in other.shoal(f"{command} --yes")


def test_older_clone_stops_without_git(remote: Remote, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    older = remote.clone()
    remote.release("2")
    newer = remote.clone()
    newer.git("remote", "remove", "origin")  # the commit alone is a record
    newer.deploy_quietly()

    monkeypatch.setenv("PATH", str(tmp_path / "empty"))
    assert f"{UNCHECKED}: cannot run git" in older.shoal(UP, 1)
    assert older.environment() == {"V": "2"}


@pytest.mark.parametrize(("command", "query"), [(UP, "--verify"), (UP, "config"), ("down -v", "config")])
def test_single_git_timeout_stops(remote: Remote, monkeypatch: pytest.MonkeyPatch, command: str, query: str) -> None:
    older = remote.clone()
    remote.release("2")
    remote.clone().deploy_quietly()
    run = subprocess.run
    pending = [query]

    def time_out_once(arguments: list[str], **options: Any) -> Any:
        if pending and query in arguments:
            pending.clear()
            raise subprocess.TimeoutExpired(arguments, 20)
        return run(arguments, **options)

    monkeypatch.setattr(subprocess, "run", time_out_once)
    assert UNCHECKED in older.shoal(command, 1)


@pytest.mark.parametrize("is_changed", [False, True])
def test_unreadable_checkout_is_confirmed_once(
    remote: Remote, blog: Remote, monkeypatch: pytest.MonkeyPatch, is_changed: bool
) -> None:
    laptop = remote.clone()
    laptop.deploy_quietly()
    if is_changed:
        remote.release("2")
    first = remote.clone()
    remote.release("3")
    second = remote.clone()
    with monkeypatch.context() as patch:
        assume_other_owner(patch)
        first.shoal(f"{UP} --yes")
        assert UNCHECKED not in second.shoal(UP)

    remote.release("4")
    remote.clone().shoal(UP)
    assert UNDO in laptop.shoal(UP, 1)
    assert TAKEOVER in blog.clone().shoal(UP, 1)


def test_unreadable_checkout_changes_services_without_a_record(
    remote: Remote, blog: Remote, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog.commit({"compose.yaml": "name: shop\nservices: {grafana: {image: app}}"})
    blog.clone().deploy_quietly()
    first = remote.clone()
    remote.release("2")
    second = remote.clone()

    assume_other_owner(monkeypatch)
    assert UNCHECKED not in first.shoal(UP) + second.shoal(UP) + first.shoal("down -v")


def test_unreadable_checkout_changes_its_own_development_stack(remote: Remote, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DeployTargetNode, "is_development", True)
    laptop = remote.clone()
    laptop.shoal(UP)

    assume_other_owner(monkeypatch)
    assert UNCHECKED not in laptop.shoal("compose stop") + laptop.shoal(UP)


@pytest.mark.parametrize("has_empty_repository", [False, True])
def test_directory_without_a_commit_is_not_compared(remote: Remote, has_empty_repository: bool) -> None:
    export = remote.clone()
    shutil.rmtree(export.directory / ".git")
    if has_empty_repository:
        export.git("init", "-q")
    remote.release("2")
    remote.clone().deploy_quietly()

    assert UNCHECKED not in export.shoal(UP)
    assert export.environment() == {"V": "1"}


def write_build(checkout: Checkout, release: int, **files: str) -> None:
    dockerfile = f"FROM scratch\nCOPY . /\nLABEL image={release}\n"
    checkout.write({"compose.yaml": "services: {web: {build: .}}", "Dockerfile": dockerfile, **files})


def test_only_a_new_pointer_stops_a_build(laptop: Checkout, clone: Checkout) -> None:
    write_build(laptop, 1, logo="picture", fixture=POINTER)
    assert "LFS pointers: fixture." in laptop.shoal(UP, 1)
    laptop.shoal(f"{UP} --yes")
    write_build(laptop, 2)
    assert "LFS" not in laptop.shoal(UP)
    laptop.shoal("down")
    write_build(laptop, 3)
    assert "LFS" not in laptop.shoal(UP)

    write_build(clone, 4, logo=POINTER, fixture=POINTER)
    assert "LFS pointers: logo." in clone.shoal(UP, 1)


@pytest.mark.parametrize(("is_development", "flag"), [(False, ""), (False, "--no-build"), (True, "")])
def test_pointer_stops_the_deploy_of_an_earlier_build(
    laptop: Checkout, monkeypatch: pytest.MonkeyPatch, is_development: bool, flag: str
) -> None:
    monkeypatch.setattr(DeployTargetNode, "is_development", is_development)
    write_build(laptop, 1, logo=POINTER)
    laptop.shoal("compose build")
    assert "LFS pointers: logo." in laptop.shoal(f"{UP} {flag}", 1)
    laptop.shoal(f"{UP} {flag} --yes")
    assert "LFS" not in laptop.shoal(f"{UP} {flag}")


def test_deploy_job_needs_no_files_of_the_build_job(laptop: Checkout, clone: Checkout) -> None:
    write_build(laptop, 1, logo="picture")
    laptop.shoal("compose build")
    write_build(clone, 1, logo=POINTER)
    assert "LFS" not in clone.shoal(f"{UP} --no-build")


def test_build_without_a_record_may_have_had_the_pointer(laptop: Checkout) -> None:
    write_build(laptop, 1, fixture=POINTER)
    laptop.shoal(f"{UP} --yes")
    (stack,) = laptop.cluster.world.view.all(Stack)
    laptop.cluster.world.commit(PutObject(replace(stack, unfetched_files={})))
    write_build(laptop, 2)
    assert "LFS" not in laptop.shoal(UP)


def test_run_from_an_older_clone_uses_the_deployed_image(remote: Remote) -> None:
    compose = "name: shop\nservices: {web: {build: .}}"
    remote.commit({"compose.yaml": compose, "Dockerfile": "FROM scratch\nLABEL image=1\n"})
    older = remote.clone()
    remote.commit({"Dockerfile": "FROM scratch\nLABEL image=2\n"})
    remote.clone().shoal("up --wait")
    assert "this checkout differs from the image" in older.shoal("compose run --detach web")


@pytest.mark.parametrize(("is_development", "code"), [(False, 1), (True, 0)])
def test_run_after_an_edit_stops_except_on_a_development_node(
    laptop: Checkout, monkeypatch: pytest.MonkeyPatch, is_development: bool, code: int
) -> None:
    monkeypatch.setattr(DeployTargetNode, "is_development", is_development)
    (laptop.directory / "src").mkdir()
    compose = "services: {web: {build: ., volumes: ['./src:/src:ro']}}"
    write_build(laptop, 1, **{"compose.yaml": compose, "src/release": "1"})
    laptop.shoal(UP)
    laptop.write({"src/release": "2"})
    assert "--build" in laptop.shoal("compose run --detach web", code)


def test_run_accepts_a_build_with_other_arguments(laptop: Checkout) -> None:
    write_build(laptop, 1)
    laptop.shoal("compose build --build-arg VERSION=2")
    assert "checkout" not in laptop.shoal("compose run --detach web")


def test_run_from_a_clean_clone_of_the_deployed_commit_passes(remote: Remote) -> None:
    dockerfile = "FROM scratch\nCOPY . /\nLABEL image=1\n"
    compose = "name: shop\nservices: {web: {build: .}}"
    remote.commit({"compose.yaml": compose, "Dockerfile": dockerfile, "app.py": "1", ".gitignore": "bundle.js"})
    job = remote.clone()
    job.write({"bundle.js": "built by the job"})
    job.shoal("up --wait")

    laptop = remote.clone()
    laptop.shoal("compose run --detach web")
    laptop.write({"migration.py": "2"})
    assert "lacks this checkout's changes" in laptop.shoal("compose run --detach web", 1)
    laptop.git("add", ".")
    laptop.git("commit", "-m", "migration")
    assert "lacks this checkout's changes" in laptop.shoal("compose run --detach web", 1)


@pytest.mark.parametrize("command", ["", "compose build", UP])
def test_run_after_a_deploy_without_builds_needs_a_build_of_the_commit(remote: Remote, command: str) -> None:
    dockerfile = "FROM scratch\nCOPY . /\nLABEL image={}\n"
    compose = "name: shop\nservices: {web: {build: .}}"
    remote.commit({"compose.yaml": compose, "Dockerfile": dockerfile.format(1), ".gitignore": "bundle.js"})
    remote.clone().shoal("up --wait")

    remote.commit({"Dockerfile": dockerfile.format(2)})
    job = remote.clone()
    job.write({"bundle.js": "built by the job"})
    if command:
        job.shoal(command)
    job.shoal("up --wait --no-build")
    output = remote.clone().shoal("compose run --detach web", 0 if command else 1)
    assert ("lacks this checkout's changes" in output) == (not command)


def test_only_a_new_pointer_stops_a_mount(laptop: Checkout) -> None:
    (laptop.directory / "site").mkdir()
    compose = "services: {web: {image: app, volumes: ['./site:/site:ro']}}"
    laptop.write({"compose.yaml": compose, "site/release": "1", "site/fixture": POINTER})
    assert "LFS pointers: ./site/fixture." in laptop.shoal(UP, 1)
    laptop.shoal(f"{UP} --yes")
    laptop.write({"site/release": "2"})
    assert "LFS" not in laptop.shoal(UP)

    laptop.write({"site/logo": POINTER})
    assert "LFS pointers: ./site/logo." in laptop.shoal(UP, 1)
