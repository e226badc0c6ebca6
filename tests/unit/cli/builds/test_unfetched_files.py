"""Tests the search for submodules and Git LFS files that a build would lack."""

import subprocess
from pathlib import Path

import pytest

from cli.build.context_tree import scan_contexts
from cli.build.directory import BuildContextDirectory
from cli.build.dockerfile_scan import WHOLE_CONTEXT
from cli.build.unfetched import find_unfetched_files
from tests.harness.git_repository import GitRepository

POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'a' * 64}\nsize 12345\n"


@pytest.mark.parametrize(
    ("ignored", "copied", "expected"),
    [
        ("", WHOLE_CONTEXT, ["theme", "logo.png"]),
        ("theme\n*.png", WHOLE_CONTEXT, []),
        ("", "logo.png", ["logo.png"]),
        ("", "empty", []),
    ],
)
def test_only_files_that_the_build_reads_are_reported(
    tmp_path: Path, ignored: str, copied: str, expected: list[str]
) -> None:
    root = tmp_path / "shop"
    commit = GitRepository(root).commit(
        {"Dockerfile": "", "logo.png": POINTER, ".gitmodules": "", ".dockerignore": ignored}
    )
    subprocess.run(["git", "-C", root, "update-index", "--add", "--cacheinfo", f"160000,{commit},theme"], check=True)
    (root / "theme").mkdir()
    (root / "empty").mkdir()

    tree = scan_contexts(BuildContextDirectory(str(root)), {}, [copied])
    assert find_unfetched_files(tree, str(root), {}).names == expected
