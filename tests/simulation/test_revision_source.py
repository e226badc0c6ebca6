"""Tests that revisions name the commit that they were deployed from, with real checkouts and the real CLI."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from common.text.git_addresses import is_same_repository, normalize_remote
from manager.findings.finding import Kind
from tests.harness.findings import list_alerts
from tests.harness.git_repository import GitRepository
from tests.simulation.sequences.project import STACKS, Project
from tests.simulation.sequences.virtual import VirtualCluster, virtual_cluster

STACK = STACKS[0]
FIRST = Project(STACK)
SECOND = FIRST.edit("release", "next")


@pytest.fixture
def cluster() -> Iterator[VirtualCluster]:
    with virtual_cluster() as cluster:
        yield cluster


@pytest.fixture
def checkout(tmp_path: Path) -> GitRepository:
    return GitRepository(tmp_path / STACK)


def shoal(cluster: VirtualCluster, directory: Path, *arguments: str) -> str:
    return cluster.run_command(directory, arguments, None).output


def deploy(cluster: VirtualCluster, directory: Path) -> list[str]:
    """Deploy, and return the commits of the history."""
    shoal(cluster, directory, "up", "--wait")
    return shoal(cluster, directory, "stack", "history", "--format", "{{.Commit}}", STACK).splitlines()


def test_status_and_history_name_the_commit_through_a_rollback(
    cluster: VirtualCluster, checkout: GitRepository
) -> None:
    directory = checkout.directory
    first = checkout.commit(FIRST.files(), "Öffnen \x1b[2J")[:12]
    assert deploy(cluster, directory) == [first]

    checkout.write(SECOND.files())
    assert deploy(cluster, directory) == [f"{first}-dirty", first]
    status = shoal(cluster, directory, "status")
    assert "with uncommitted changes" in status
    assert "\x1b" not in status + shoal(cluster, directory, "stack", "history")

    second = checkout.commit({})[:12]
    assert deploy(cluster, directory) == [second, first], "the commit reproduces the revision"
    checkout.commit({"README": "text"})
    assert deploy(cluster, directory) == [second, first], "a revision keeps the commit that introduced it"

    shoal(cluster, directory, "rollback")
    assert f"Serving: commit {first} (Öffnen" in shoal(cluster, directory, "status")


def compose_file(*services: str, **settings: str) -> dict[str, str]:
    """Return a project that is named after its directory."""
    defined = json.loads(FIRST.files()["compose.yaml"])["services"]
    selected = {
        name: {"image": "busybox", "environment": defined[name]["environment"], **settings} for name in services
    }
    return {"compose.yaml": json.dumps({"services": selected})}


def clone(checkout: GitRepository, parent: Path, *options: str) -> Path:
    subprocess.run(["git", "clone", "-q", *options, f"file://{checkout.directory}", parent / STACK], check=True)
    return parent / STACK


def test_plan_shows_a_clones_other_value_without_a_warning(
    cluster: VirtualCluster, checkout: GitRepository, tmp_path: Path
) -> None:
    checkout.commit(compose_file("web", env_file=".env"))
    checkout.write({".env": "MODE=production"})
    shoal(cluster, checkout.directory, "up", "--no-start")
    teammate = clone(checkout, tmp_path / "teammate")
    (teammate / ".env").write_text("MODE=production")
    assert "WARNING" not in shoal(cluster, teammate, "plan")
    (teammate / ".env").write_text("MODE=debug")
    output = shoal(cluster, teammate, "plan")
    assert "environment.MODE" in output
    assert "WARNING" not in output


@pytest.mark.parametrize(
    "remote",
    ["git@example.com:team/shop.git", "https://ci:token@example.com/Team/shop/", "ssh://git@example.com:22/team/shop"],
)
def test_all_addresses_of_a_repository_are_equal(remote: str) -> None:
    assert normalize_remote(remote) == "example.com/team/shop"


@pytest.mark.parametrize(
    ("ssh", "https"),
    [
        ("git@ssh.dev.azure.com:v3/acme/web/shop", "https://acme@dev.azure.com/acme/web/_git/shop"),
        ("acme@vs-ssh.visualstudio.com:v3/acme/web/shop", "https://acme.visualstudio.com/web/_git/shop"),
        ("git@ssh.dev.azure.com:v3/acme/web/shop", "https://acme.visualstudio.com/DefaultCollection/web/_git/shop"),
        ("ssh://git@git.example.com:7999/web/shop.git", "https://git.example.com/scm/WEB/shop.git"),
        ("ssh://git@example.com:7999/web/shop.git", "https://example.com/bitbucket/scm/web/shop.git"),
    ],
)
def test_server_with_a_path_for_each_protocol_has_one_repository(ssh: str, https: str) -> None:
    assert is_same_repository(normalize_remote(ssh), normalize_remote(https))
    assert not is_same_repository(normalize_remote(ssh.replace("web/", "other/")), normalize_remote(https))


def test_notification_names_the_commit_that_was_rolled_back(cluster: VirtualCluster, checkout: GitRepository) -> None:
    checkout.commit(FIRST.files())
    deploy(cluster, checkout.directory)
    commit = checkout.commit(FIRST.edit("fault", "web-crash").files(), "Break the site")
    deploy(cluster, checkout.directory)

    view = cluster._world.view
    (alert,) = list_alerts(view, Kind.DEPLOY)
    assert f"from commit {commit[:12]} (Break the site) by " in alert.text


def test_project_outside_every_commit_has_no_source(cluster: VirtualCluster, checkout: GitRepository) -> None:
    checkout.write({f"{STACK}/{name}": text for name, text in FIRST.files().items()})
    assert deploy(cluster, checkout.directory / STACK) == [""]
    checkout.commit({".gitignore": STACK})
    assert deploy(cluster, checkout.directory / STACK) == [""]


def test_partial_deploy_changes_the_commit_of_its_services_only(
    cluster: VirtualCluster, checkout: GitRepository
) -> None:
    def serving_after(*command: str) -> set[str]:
        shoal(cluster, checkout.directory, *command)
        lines = shoal(cluster, checkout.directory, "status").splitlines()
        return {line.removeprefix("Serving: commit ") for line in lines if line.startswith("Serving: ")}

    files = compose_file("web", "worker")
    first = checkout.commit(files, "One")[:12]
    deploy(cluster, checkout.directory)
    project = json.loads(files["compose.yaml"])
    project["services"]["web"]["command"] = "other"
    second = checkout.commit({"compose.yaml": json.dumps(project)}, "Two")[:12]
    mixed = {f"{first} (One) in worker", f"{second} (Two) in web"}
    assert serving_after("up", "--wait", "web") == mixed

    third = checkout.commit(compose_file("web", "worker", command="third"), "Three")[:12]
    assert serving_after("up", "--wait") == {f"{third} (Three)"}
    assert serving_after("rollback") == mixed

    revert = checkout.commit({"compose.yaml": json.dumps(project)}, "Revert")[:12]
    assert serving_after("up", "--wait") == {f"{revert} (Revert)"}, "although no service changes"
