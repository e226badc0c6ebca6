"""Tests looking up subordinate ID ranges for user namespace remapping."""

from pathlib import Path

import pytest

from common.errors import InvalidArgument
from common.host.subids import FALLBACK_SUBID, Subids, resolve_subids

USERS = "other:50000:65536\ndockremap:100000:1000\ndockremap:200000:65536\n0:300000:65536\nnobody:400000:65536\n"
GROUPS = "dockremap:210000:65536\nroot:310000:65536\nteam:500000:65536\n"


def find_subids(directory: Path, setting: str, users: str = USERS, groups: str = GROUPS) -> Subids | None:
    (directory / "subuid").write_text(users)
    (directory / "subgid").write_text(groups)
    return resolve_subids(setting, (directory / "subuid", directory / "subgid"))


@pytest.mark.parametrize(
    ("setting", "expected"),
    [
        ("", None),
        ("default", Subids(200000, 210000)),  # the first sufficiently large range
        ("dockremap", Subids(200000, 210000)),
        ("root", Subids(300000, 310000)),  # by UID in subuid, by name in subgid
        ("0:0", Subids(300000, 310000)),
        ("nobody:team", Subids(400000, 500000)),
    ],
)
def test_ranges_are_found_as_docker_finds_them(tmp_path: Path, setting: str, expected: Subids | None) -> None:
    assert find_subids(tmp_path, setting) == expected


def test_the_default_needs_no_files(tmp_path: Path) -> None:
    assert find_subids(tmp_path, "default", "", "") == Subids(FALLBACK_SUBID, FALLBACK_SUBID)
    assert resolve_subids("default", (tmp_path / "none", tmp_path / "none")) == Subids(FALLBACK_SUBID, FALLBACK_SUBID)


@pytest.mark.parametrize("setting", ["nobody", "stranger", "default"])
def test_missing_range_error_explains_how_to_add_one(tmp_path: Path, setting: str) -> None:
    with pytest.raises(InvalidArgument, match=r"has no range of 65536 IDs in .*add a line such as"):
        find_subids(tmp_path, setting, groups="")
