"""Runs all frozen guides on new nodes, including those that need several hosts or real applications.

    python -m tests.released.replay [PYTEST_ARGUMENT...]

The release's own tests supply the expected outcomes. They run in a clone of the last commit.
"""

import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from examples.lab.host import REPO
from tests.harness.release import PREVIOUS_RELEASE
from tests.released.freeze import FROZEN, PROJECT

_TESTS = ("tests/integration/guides/test_manual*.py", "tests/projects/test_manual*.py", "tests/servers/test_manual*.py")
_PAGE_DIRECTORIES = {"README.md": ".", "tutorial.md": "docs"}
_SNAPSHOTS = "AGE{}\n…\nf6741c87   gallery_path.media   node2   2026-12-31T17:10:21Z   5 seconds ago{}\n"
# The commands and samples of output that have changed since. The changelog has a line for each.
_UPGRADE_STEPS = {
    "web    0/1 running: waiting for db to be healthy\n…\n": "",
    "--apply\nshoal rollback\n": "--apply\nshoal rollback 2>stop || $(grep -o 'shoal rollback --to [0-9]*' stop)\n",
    _SNAPSHOTS.format("", ""): _SNAPSHOTS.format("   SIZE", "   14B"),
}


def _write_clone(clone: Path) -> None:
    trust = ["-c", f"safe.directory={REPO}", "-c", f"safe.directory={REPO}/.git"]
    subprocess.run(["git", *trust, "clone", "--quiet", "--shared", REPO, clone], check=True)
    restore = ["git", "restore", "--source", PREVIOUS_RELEASE, *_TESTS, "tests/harness/manual*.py"]
    subprocess.run(restore, cwd=clone, check=True)
    (clone / ".venv").symlink_to(REPO / ".venv")

    shutil.copytree(FROZEN / "gallery", clone / PROJECT, dirs_exist_ok=True)
    for page in (FROZEN / "guides").iterdir():
        target = clone / _PAGE_DIRECTORIES.get(page.name, "docs/guides") / page.name
        text = page.read_text()
        for released, current in _UPGRADE_STEPS.items():
            text = text.replace(released, current)
        target.write_text(text)


def replay_guides(arguments: Sequence[str]) -> int:
    with TemporaryDirectory(prefix="shoal-guides-", dir="/var/tmp") as directory:  # hosts have their own /tmp
        clone = Path(directory)
        clone.chmod(0o755)
        _write_clone(clone)

        tests = [test for pattern in _TESTS for test in sorted(clone.glob(pattern))]
        command = [sys.executable, "-m", "pytest", "-q", *arguments, *tests]
        return subprocess.run(command, cwd=clone, check=False).returncode


if __name__ == "__main__":
    sys.exit(replay_guides(sys.argv[1:]))
