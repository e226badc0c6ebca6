"""Replaces `frozen/` with the code blocks of the previous release's guides, and their example project.

python -m tests.released.freeze
"""

import re
import shutil
import subprocess
from pathlib import Path

from examples.lab.host import REPO
from tests.harness.release import PREVIOUS_RELEASE

FROZEN = Path(__file__).resolve().parent / "frozen"
PROJECT = "examples/django"
_CODE_BLOCK = re.compile(r"^( *)```\w.*?^\1```\n", re.MULTILINE | re.DOTALL)


def _read_release_files(*paths: str) -> dict[str, str]:
    """Return the release's files at or below these paths."""
    git = ["git", "-c", f"safe.directory={REPO}", "-C", str(REPO)]
    listing = subprocess.check_output([*git, "ls-tree", "-r", "--name-only", PREVIOUS_RELEASE, *paths], text=True)
    return {
        name: subprocess.check_output([*git, "show", f"{PREVIOUS_RELEASE}:{name}"], text=True)
        for name in listing.splitlines()
    }


def extract_frozen_files() -> dict[Path, str]:
    files = {}
    for name, page in _read_release_files("README.md", "docs/tutorial.md", "docs/guides").items():
        if blocks := [match[0] for match in _CODE_BLOCK.finditer(page)]:
            files[FROZEN / "guides" / Path(name).name] = "\n".join(blocks)
    for name, text in _read_release_files(PROJECT).items():
        if not name.endswith(".md"):
            files[FROZEN / "gallery" / Path(name).relative_to(PROJECT)] = text
    return files


def freeze_release() -> None:
    files = extract_frozen_files()
    shutil.rmtree(FROZEN, ignore_errors=True)
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


if __name__ == "__main__":
    freeze_release()
