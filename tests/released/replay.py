"""Runs all frozen guides of each release on new nodes, including those that need several hosts or real applications.

    python -m tests.released.replay [VERSION [PYTEST_ARGUMENT...]]

The release's own tests supply the expected outcomes. They run in a clone of the last commit.
"""

import re
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from examples.lab.host import REPO
from tests.released.freeze import COMMITS, DIRECTORY, PROJECT

_TESTS = "tests/*/test_manual*.py"  # for git, the first * also matches several directories
_GROUPED_TESTS = "tests/integration/*/test_manual*.py"
# The tests of 0.7.0 and earlier import these modules from before tests/integration was grouped by subject.
_MOVED_MODULE = re.compile(r"tests\.integration\.(test_data_path|test_overlay)\b")
_PAGE_DIRECTORIES = {"README.md": ".", "tutorial.md": "docs"}
# The first checks the manual's text. The others have listed exceptions, and already run in CI.
_SELECTION = "not test_every_ and not test_ci_guide and not test_update_guide"


def _list_tests(clone: Path) -> list[Path]:
    return sorted([*clone.glob(_TESTS), *clone.glob(_GROUPED_TESTS)])


def _write_clone(version: str, clone: Path) -> None:
    trust = ["-c", f"safe.directory={REPO}", "-c", f"safe.directory={REPO}/.git"]
    subprocess.run(["git", *trust, "clone", "--quiet", "--shared", REPO, clone], check=True)
    restore = ["git", "restore", "--source", COMMITS[version], _TESTS, "tests/harness/manual*.py"]
    subprocess.run(restore, cwd=clone, check=True)
    (clone / ".venv").symlink_to(REPO / ".venv")

    for test in _list_tests(clone):
        test.write_text(_MOVED_MODULE.sub(r"tests.integration.networks.\1", test.read_text()))

    shutil.copytree(DIRECTORY / version / "gallery", clone / PROJECT, dirs_exist_ok=True)
    for page in (DIRECTORY / version / "guides").iterdir():
        shutil.copy(page, clone / _PAGE_DIRECTORIES.get(page.name, "docs/guides"))


def replay_guides(version: str, arguments: Sequence[str]) -> int:
    with TemporaryDirectory(prefix="shoal-guides-", dir="/var/tmp") as directory:  # hosts have their own /tmp
        clone = Path(directory)
        clone.chmod(0o755)
        _write_clone(version, clone)
        command = [sys.executable, "-m", "pytest", "-q", "-k", _SELECTION, *arguments, *_list_tests(clone)]
        return subprocess.run(command, cwd=clone, check=False).returncode


if __name__ == "__main__":
    exit_codes = [replay_guides(version, sys.argv[2:]) for version in sys.argv[1:2] or COMMITS]
    sys.exit(any(exit_codes))
