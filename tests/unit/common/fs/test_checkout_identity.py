"""Tests that a checkout keeps its identity when it is renamed, and that no copy gets it."""

import hashlib
import shutil
from pathlib import Path
from unittest.mock import patch

import pytest

from common.fs.checkout_identity import CheckoutIdentity
from tests.harness.git_repository import GitRepository
from tests.harness.machine import run

pytestmark = pytest.mark.needs("git")


def identify(directory: Path, hostname: str = "laptop") -> str:
    with patch("socket.gethostname", return_value=hostname):
        return CheckoutIdentity(str(directory)).id


@pytest.fixture
def repository(tmp_path: Path) -> GitRepository:
    repository = GitRepository(tmp_path / "shop")
    repository.commit({"compose.yaml": "", "staging/compose.yaml": ""})
    return repository


@pytest.fixture(params=["clone", "worktree", "plain"])
def checkout(request: pytest.FixtureRequest, repository: GitRepository) -> Path:
    if request.param == "plain":
        shutil.rmtree(repository.directory / ".git")
    if request.param == "worktree":
        repository.git("worktree", "add", "../linked")
        return repository.directory.with_name("linked")
    return repository.directory


def test_identity_survives_a_new_directory_name_and_new_permissions(checkout: Path) -> None:
    before = identify(checkout)
    renamed = checkout.rename(checkout.with_name("renamed"))
    run("chmod", "-R", "g+w", str(renamed))
    assert identify(renamed) == before


def test_identity_survives_a_new_hostname_only_with_git(checkout: Path) -> None:
    assert (identify(checkout, "office") == identify(checkout, "home")) == (checkout / ".git").exists()


def test_identity_survives_commits_and_cleaning(repository: GitRepository) -> None:
    before = identify(repository.directory)
    repository.commit({"new": ""})
    repository.git("gc", "-q")
    repository.git("clean", "-fdx")
    (repository.directory / ".git/shoal-hostname").unlink()  # as `rsync --delete` does
    assert identify(repository.directory) == before


@pytest.mark.parametrize("flags", ["-a", "-al"])
def test_copy_is_another_checkout_even_at_the_same_path(checkout: Path, flags: str) -> None:
    before = identify(checkout)
    cache = checkout.with_name("cache")
    run("cp", flags, str(checkout), str(cache))
    assert identify(cache) != before

    shutil.rmtree(checkout)
    run("cp", flags, str(cache), str(checkout))
    assert identify(checkout) != before


def test_cached_git_directory_in_a_lasting_workspace_is_another_checkout(repository: GitRepository) -> None:
    before = identify(repository.directory)
    cache = (repository.directory / ".git").rename(repository.directory.with_name("cache"))
    run("cp", "-a", str(cache), str(repository.directory / ".git"))
    assert identify(repository.directory) != before


def test_projects_and_worktrees_of_one_repository_differ(repository: GitRepository) -> None:
    repository.git("worktree", "add", "../linked")
    directories = [repository.directory, repository.directory / "staging", repository.directory.with_name("linked")]
    assert len({*map(identify, directories)}) == 3


def test_containers_from_one_image_are_different_checkouts(repository: GitRepository) -> None:
    first = identify(repository.directory, "container1")
    (repository.directory / ".git/shoal-hostname").unlink()  # the image does not have it
    assert identify(repository.directory, "container2") != first


def test_read_only_repository_has_the_identity_of_its_hostname(repository: GitRepository) -> None:
    with patch.object(Path, "open", side_effect=PermissionError):
        office = identify(repository.directory, "office")
        assert identify(repository.directory, "home") != office
    assert identify(repository.directory, "office") == office


def test_without_birth_times_a_renamed_directory_is_another_checkout(checkout: Path) -> None:
    with patch("common.fs.checkout_identity.read_birth_time", return_value=None):
        before = identify(checkout)
        assert identify(checkout) == before
        assert identify(checkout.rename(checkout.with_name("renamed"))) != before


def test_identities_from_0_5_0_stay_valid(repository: GitRepository, tmp_path: Path) -> None:
    def digest(text: str) -> str:
        return hashlib.sha256(text.encode()).hexdigest()

    directory = repository.directory
    cloned_at = (directory / ".git/description").stat().st_mtime_ns
    identity = CheckoutIdentity(str(directory))
    with patch("socket.gethostname", return_value="laptop"):
        assert identity.matches(digest(f"('laptop', '{directory}', {cloned_at})")[:12])
        assert identity.legacy_sender_id == digest(f"('laptop', '{directory}', {directory.stat().st_ino})")[:12]
    assert digest(f"('ann@laptop', '{directory}')") in identity.list_build_ids("ann@laptop")
    assert CheckoutIdentity(str(tmp_path)).matches(digest(str(tmp_path))[:12])
    assert not identity.matches("")
