"""Copies the code blocks of a release's guides, and their example project: `python -m tests.released.freeze VERSION`."""

import re
import subprocess
import sys
from pathlib import Path

from examples.lab.host import REPO

DIRECTORY = Path(__file__).resolve().parent
COMMITS = {"0.3.0": "bd34eae9", "0.4.0": "4744f510", "0.5.0": "e7cec61f", "0.6.0": "8e72853b", "0.7.0": "7591a162"}
PREVIOUS_VERSION = list(COMMITS)[-1]
PROJECT = "examples/django"
_CODE_BLOCK = re.compile(r"^( *)```\w.*?^\1```\n", re.MULTILINE | re.DOTALL)
# The Git guides of 0.5.0 and 0.6.0 show a line of the build log. In those releases too, `stack sync` prints the log only if the
# build that `stack follow` started has not finished yet.
_TIMING_DEPENDENT_OUTPUT = "…\nChecked out acb88b179878 (…) on node1\n"


def read_release_files(version: str, *paths: str) -> dict[str, str]:
    """Return the release's files at or below these paths."""
    git = ["git", "-c", f"safe.directory={REPO}", "-C", str(REPO)]
    commit = COMMITS[version]
    names = subprocess.check_output([*git, "ls-tree", "-r", "--name-only", commit, *paths], text=True).splitlines()
    return {name: subprocess.check_output([*git, "show", f"{commit}:{name}"], text=True) for name in names}


def extract_frozen_files(version: str) -> dict[Path, str]:
    files = {}
    for name, page in read_release_files(version, "README.md", "docs/tutorial.md", "docs/guides").items():
        if blocks := [match[0] for match in _CODE_BLOCK.finditer(page)]:
            guide = "\n".join(blocks).replace(_TIMING_DEPENDENT_OUTPUT, "")
            files[DIRECTORY / version / "guides" / Path(name).name] = guide
    for name, text in read_release_files(version, PROJECT).items():
        if not name.endswith(".md"):
            files[DIRECTORY / version / "gallery" / Path(name).relative_to(PROJECT)] = text
    return files


def write_files(files: dict[Path, str]) -> None:
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


if __name__ == "__main__":
    write_files(extract_frozen_files(sys.argv[1]))
