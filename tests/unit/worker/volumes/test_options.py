"""Tests validating the local volume driver's options and passing them to mount(8)."""

from pathlib import Path

import pytest

from common.errors import InvalidArgument, ShoalError
from worker.volumes.options import mount_volume, validate_volume_options, volume_mount_arguments


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"type": "tmpfs", "device": "tmpfs", "o": "size=1m"},
        {"type": "none", "device": "/srv", "o": "bind"},
        {"type": "nfs", "device": ":/export", "o": "addr=10.0.0.1,ro"},
    ],
)
def test_valid_options_are_returned_unchanged(options: dict[str, str]) -> None:
    assert validate_volume_options(options) == options


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"type": "tmpfs"}, 'missing required option: "device"'),
        ({"o": "ro"}, "missing required option"),
        ({"colour": "red"}, 'invalid option: "colour"'),
        ({"size": "1g"}, "quotas"),
        ({"type": "-o", "device": "x"}, "invalid volume type"),
        ({"type": "tmpfs", "device": "a\0b"}, "NUL byte"),
    ],
)
def test_invalid_options_are_rejected(options: dict[str, str], reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason):
        validate_volume_options(options)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"type": "tmpfs", "device": "tmpfs"}, ("tmpfs", "")),
        ({"type": "ext4", "device": "/dev/x", "o": "addr=1,ro"}, ("/dev/x", "addr=1,ro")),
        ({"type": "nfs", "device": ":/x", "o": "addr=10.0.0.1,ro"}, ("10.0.0.1:/x", "ro")),
        ({"type": "nfs4", "device": ":/x", "o": "addr=fd00::1"}, ("[fd00::1]:/x", "")),
        ({"type": "nfs", "device": "server:/x", "o": "soft"}, ("server:/x", "soft")),
    ],
)
def test_options_translate_to_mount_source_and_options(options: dict[str, str], expected: tuple[str, str]) -> None:
    assert volume_mount_arguments(options) == expected


async def test_password_is_not_passed_on_the_mount_command_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The password appears only in the fstab file that mount(8) reads."""
    args_file, fstab = tmp_path / "told", tmp_path / "table"
    (tmp_path / "mount").write_text(f'#!/bin/sh\nfor word; do echo "$word"; done >{args_file}\ncat "$2" >{fstab}\n')
    (tmp_path / "mount").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    options = {"type": "cifs", "device": "//127.0.0.1/a b", "o": "username=me,password=hush"}
    await mount_volume(options, tmp_path)
    assert args_file.read_text().splitlines()[2:] == ["--", str(tmp_path)]
    assert fstab.read_text() == f"//127.0.0.1/a\\040b {tmp_path} cifs username=me,password=hush\n"


@pytest.mark.needs("privileges")
async def test_mount_accepts_the_generated_fstab(tmp_path: Path) -> None:
    """The real mount(8) gets as far as the file system type, which proves that it parsed the file."""
    with pytest.raises(ShoalError, match="unknown filesystem type 'none-such'"):
        await mount_volume({"type": "none-such", "device": "x y", "o": "password=a#b"}, tmp_path)
