"""Runs all frozen guides of each release on new nodes, including those that need several hosts or real applications.

    python -m tests.released.replay [VERSION [PYTEST_ARGUMENT...]]

The release's own tests supply the expected outcomes. They run in a clone of the last commit.
"""

import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from examples.lab.host import REPO
from tests.released.freeze import COMMITS, DIRECTORY, PROJECT

_TESTS = "tests/*/test_manual*.py"
_PAGE_DIRECTORIES = {"README.md": ".", "tutorial.md": "docs"}
# The first checks the manual's text. The others have listed exceptions, and already run in CI.
_SELECTION = "not test_every_ and not test_ci_guide and not test_update_guide"


def _write_clone(version: str, clone: Path) -> None:
    trust = ["-c", f"safe.directory={REPO}", "-c", f"safe.directory={REPO}/.git"]
    subprocess.run(["git", *trust, "clone", "--quiet", "--shared", REPO, clone], check=True)
    restore = ["git", "restore", "--source", COMMITS[version], _TESTS, "tests/harness/manual*.py"]
    subprocess.run(restore, cwd=clone, check=True)
    (clone / ".venv").symlink_to(REPO / ".venv")

    shutil.copytree(DIRECTORY / version / "gallery", clone / PROJECT, dirs_exist_ok=True)
    for page in (DIRECTORY / version / "guides").iterdir():
        shutil.copy(page, clone / _PAGE_DIRECTORIES.get(page.name, "docs/guides"))


def replay_guides(version: str, arguments: Sequence[str]) -> int:
    with TemporaryDirectory(prefix="shoal-guides-", dir="/var/tmp") as directory:  # hosts have their own /tmp
        clone = Path(directory)
        clone.chmod(0o755)
        _write_clone(version, clone)
        command = [sys.executable, "-m", "pytest", "-q", "-k", _SELECTION, *arguments, *sorted(clone.glob(_TESTS))]
        return subprocess.run(command, cwd=clone, check=False).returncode


if __name__ == "__main__":
    exit_codes = [replay_guides(version, sys.argv[2:]) for version in sys.argv[1:2] or COMMITS]
    sys.exit(any(exit_codes))
