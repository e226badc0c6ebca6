"""Tests the versions of builds, and which release may replace which."""

from pathlib import Path

import pytest

from cli.provision.build_metadata import VERSION_MODULE, find_build_version
from cli.provision.findings import ERROR, WARNING
from cli.provision.upgrade.plan import plan_upgrades
from examples.lab.host import REPO
from tests.harness.machine import run
from tests.unit.cli.provision.test_upgrade import cluster_nodes, installed_host

EARLIER = "0.9.0.dev20260102030405"
LATER = "0.9.0.dev20260102030406"


def test_checkout_shallow_clone_and_archive_have_the_version_of_their_commit(tmp_path: Path) -> None:
    checkout = tmp_path / "checkout"
    files = {
        VERSION_MODULE: 'VERSION = "0.9.0.dev0"\n',
        ".gitattributes": (REPO / ".gitattributes").read_text(),
        "packaging/commit-time": "$Format:%ct$\n",
    }
    for name, text in files.items():
        (checkout / name).parent.mkdir(parents=True, exist_ok=True)
        (checkout / name).write_text(text)
    assert find_build_version(checkout) == "0.9.0.dev0"

    git = ["git", "-C", str(checkout), "-c", "user.name=test", "-c", "user.email=test@example.com"]
    run(*git, "init")
    run(*git, "add", ".")
    for date, version in (("2026-01-02T05:04:05+02:00", EARLIER), ("2026-01-02T03:04:06Z", LATER)):
        run("env", f"GIT_COMMITTER_DATE={date}", *git, "commit", "--allow-empty", "--no-gpg-sign", "--message=change")
        assert find_build_version(checkout) == version

    run(*git, "clone", "--depth=1", checkout.as_uri(), str(tmp_path / "shallow"))
    run(*git, "archive", "--prefix=archive/", f"--output={tmp_path}/source.tar", "HEAD")
    run("tar", "-C", str(tmp_path), "-xf", f"{tmp_path}/source.tar")
    assert find_build_version(tmp_path / "shallow") == find_build_version(tmp_path / "archive") == LATER

    (checkout / VERSION_MODULE).write_text('VERSION = "0.9.0"\n')
    assert find_build_version(checkout) == "0.9.0"


def check_replacement(installed: str, release: str, *, allow_downgrade: bool = False) -> list[tuple[str, str]]:
    nodes = cluster_nodes(3, version=installed.partition("-")[0])
    _, findings = plan_upgrades([installed_host(1, installed)], nodes, release, allow_downgrade=allow_downgrade)
    return [(finding.severity, finding.text) for finding in findings]


@pytest.mark.parametrize(
    ("lesser", "greater", "message"),
    [
        (f"{EARLIER}-f", f"{LATER}-a", "newer than this client"),
        (f"{LATER}-a", "0.9.0-a", "newer than this client"),
        ("0.9.0.dev0-a", f"{EARLIER}-a-nodashboard", "from a Git checkout"),
        (f"{LATER}-a-nodashboard", f"{LATER}-b", "would lose the dashboard"),
    ],
)
def test_only_a_downgrade_needs_the_flag(lesser: str, greater: str, message: str) -> None:
    assert check_replacement(lesser, greater) == []

    [(severity, text)] = check_replacement(greater, lesser)
    assert severity == ERROR
    assert message in text

    [(severity, _)] = check_replacement(greater, lesser, allow_downgrade=True)
    assert severity == WARNING


def test_flag_does_not_allow_skipping_a_release() -> None:
    assert "only adjacent releases" in dict(check_replacement("0.11.0-a", "0.9.0-a", allow_downgrade=True))[ERROR]
