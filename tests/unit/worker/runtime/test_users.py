"""Tests looking up users in the container's passwd and group files, never the host's."""

from pathlib import Path

import pytest

from common.errors import InvalidArgument
from worker.runtime.users import ContainerUser, read_in_rootfs, resolve_user


@pytest.fixture
def rootfs(tmp_path: Path) -> Path:
    root = tmp_path / "root"
    (root / "etc").mkdir(parents=True)
    (root / "etc/passwd").write_text("root:x:0:0:root:/root:/bin/sh\n# comment\nweb:x:33:34::/srv:/bin/sh\nbad line\n")
    (root / "etc/group").write_text("root:x:0:\nweb:x:34:\nlogs:x:50:web,other\nalso:x:34:web\n")
    return root


@pytest.mark.parametrize(
    ("user", "identity"),
    [
        ("", ContainerUser(0, 0, [0], "/root")),
        ("root", ContainerUser(0, 0, [0], "/root")),
        ("web", ContainerUser(33, 34, [34, 50], "/srv")),
        ("33", ContainerUser(33, 34, [34, 50], "/srv")),
        ("web:logs", ContainerUser(33, 50, [50], "/srv")),
        ("web:0", ContainerUser(33, 0, [0], "/srv")),
        ("4711", ContainerUser(4711, 0, [0], "/")),
        ("4711:4712", ContainerUser(4711, 4712, [4712], "/")),
    ],
)
def test_user_spec_resolves_to_uid_groups_and_home(rootfs: Path, user: str, identity: ContainerUser) -> None:
    assert resolve_user(rootfs, user) == identity


def test_supplementary_groups_are_added_without_duplicates(rootfs: Path) -> None:
    assert resolve_user(rootfs, "web", ["logs", "1000", "50"]).additional_gids == [34, 50, 1000]


@pytest.mark.parametrize(
    ("user", "message"),
    [
        ("nobody", "unable to find user nobody: no matching entries in passwd file"),
        ("web:nobody", "unable to find group nobody: no matching entries in group file"),
        ("2147483648", "uids and gids must be in range"),
        ("-1", "unable to find user -1"),
        ("²", "unable to find user"),
    ],
)
def test_unknown_users_are_refused(rootfs: Path, user: str, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        resolve_user(rootfs, user)


def test_symlink_cannot_escape_the_rootfs(tmp_path: Path, rootfs: Path) -> None:
    (tmp_path / "secret").write_text("evil:x:66:66::/:/bin/sh\n")
    for target in (str(tmp_path / "secret"), "../../secret", "../../../../../../" + str(tmp_path / "secret")):
        (rootfs / "etc/passwd").unlink()
        (rootfs / "etc/passwd").symlink_to(target)
        assert read_in_rootfs(rootfs, "etc/passwd") == ""
        with pytest.raises(InvalidArgument):
            resolve_user(rootfs, "evil")


def test_absolute_symlink_resolves_inside_the_rootfs(rootfs: Path) -> None:
    (rootfs / "etc/passwd").rename(rootfs / "real")
    (rootfs / "etc/passwd").symlink_to("/real")
    assert resolve_user(rootfs, "web").uid == 33
