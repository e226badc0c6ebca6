"""Tests that an EROFS layer image matches the extracted layer for any archive, and that both reject the same archives."""

import os
import shutil
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from common.errors import ShoalError
from tests.harness.image_store import requires_erofs
from worker.images.erofs.image import write_erofs_image
from worker.images.layer_io import extract_tar
from worker.images.tar.extractor import TarExtractOptions
from worker.images.tar.tarformat import (
    CHAR_DEVICE,
    DIRECTORY,
    FIFO,
    FILE,
    HARD_LINK,
    SYMLINK,
    TarEntry,
    encode_tar_header,
    end_of_archive,
    tar_block_padding,
)
from worker.runtime.syscalls import MS_RDONLY, mount, unmount

pytestmark = requires_erofs
NAMES = st.lists(st.sampled_from(["a", "b", "link", ".wh.a", ".wh..wh..opq", "n" * 200]), min_size=1, max_size=3)
LINK_TARGETS = st.sampled_from(["a", "/a", "../../b", "a/b", "link", "nowhere", "./b/../a", "t" * 600])
ENTRY_TYPES = st.sampled_from([FILE, FILE, DIRECTORY, DIRECTORY, SYMLINK, HARD_LINK, FIFO, CHAR_DEVICE])
XATTRS = st.dictionaries(st.sampled_from(["user.x", "trusted.y", "security.z"]), st.binary(max_size=40), max_size=2)


@st.composite
def entries(draw: st.DrawFn) -> tuple[TarEntry, bytes]:
    kind = draw(ENTRY_TYPES)
    data = (
        draw(st.sampled_from([b"", b"text", b"d" * 5000, bytes(20_000), b"x" + bytes(9000)])) if kind == FILE else b""
    )
    return (
        TarEntry(
            name="/".join(draw(NAMES)),
            type=kind,
            mode=draw(st.sampled_from([0o644, 0o4755, 0o1777, 0])),
            uid=draw(st.sampled_from([0, 1000, 4_000_000])),
            mtime=draw(st.sampled_from([0.0, 1_700_000_000.0])),
            size=len(data),
            link=draw(LINK_TARGETS) if kind in (SYMLINK, HARD_LINK) else "",
            major=draw(st.sampled_from([0, 1, 300])) if kind == CHAR_DEVICE else 0,
            minor=draw(st.sampled_from([3, 70_000])) if kind == CHAR_DEVICE else 0,
            xattrs=draw(XATTRS) if kind in (FILE, DIRECTORY) else {},
        ),
        data,
    )


def build_tar(members: list[tuple[TarEntry, bytes]]) -> bytes:
    return (
        b"".join(encode_tar_header(entry) + data + tar_block_padding(len(data)) for entry, data in members)
        + end_of_archive()
    )


def describe_tree(root: Path) -> dict[str, Any]:
    """Return the metadata and content under `root` that a container can observe.

    Times and sizes of directories and whiteouts are omitted, because the archive may only imply those entries.
    """
    tree = {}
    descendants = (Path(directory, name) for directory, *names in os.walk(root) for name in chain(*names))
    for path in [root, *sorted(descendants)]:
        status = path.lstat()
        implied = stat.S_ISDIR(status.st_mode) or (stat.S_ISCHR(status.st_mode) and not status.st_rdev)
        tree[str(path.relative_to(root))] = (
            *(status.st_mode, status.st_uid, status.st_gid, status.st_rdev, status.st_nlink),
            None if implied else (status.st_mtime, status.st_size),
            os.readlink(path) if path.is_symlink() else path.read_bytes() if stat.S_ISREG(status.st_mode) else None,
            {name: os.getxattr(path, name, follow_symlinks=False) for name in _xattrs(path)},
        )
    return tree


def _xattrs(path: Path) -> list[str]:
    return [] if path.is_symlink() else sorted(os.listxattr(path, follow_symlinks=False))


@pytest.fixture(scope="module")
def work_dir() -> Iterator[Path]:
    directory = Path(tempfile.mkdtemp(prefix="shoal-erofs-", dir="/var/tmp"))
    yield directory
    shutil.rmtree(directory)


@contextmanager
def extract_and_mount(work_dir: Path, archive: bytes) -> Iterator[tuple[Path | None, Path | None]]:
    """Yield the extracted directory and the mounted image of `archive`. Each is None if that method rejects the archive."""
    work = Path(tempfile.mkdtemp(dir=work_dir))
    extracted, image, mount_point = work / "files", work / "image", work / "mounted"
    mount_point.mkdir()
    chunks = [archive[start : start + 5000] for start in range(0, len(archive), 5000)]
    results: list[Path | None] = []
    for make, result in (
        (lambda: extract_tar(iter(chunks), extracted, TarExtractOptions()), extracted),
        (lambda: write_erofs_image(iter(chunks), image, TarExtractOptions()), mount_point),
    ):
        try:
            make()
            results.append(result)
        except (ShoalError, OSError):
            results.append(None)
    if results[1]:
        mount(str(image), str(mount_point), "erofs", MS_RDONLY)
    try:
        yield results[0], results[1]
    finally:
        if results[1]:
            unmount(str(mount_point))
        shutil.rmtree(work)


@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(members=st.lists(entries(), max_size=8))
@example(
    members=[(TarEntry("a", SYMLINK, link="b"), b""), (TarEntry("b/", DIRECTORY), b""), (TarEntry("a/x", FILE), b"")]
)
@example(members=[(TarEntry("l", SYMLINK, link="/b"), b""), (TarEntry("b/", DIRECTORY), b""), (TarEntry("l/x", FILE), b""),
                  (TarEntry("l", DIRECTORY), b""), (TarEntry("l/y", FILE), b"")])  # fmt: skip
def test_an_image_is_what_extraction_makes(work_dir: Path, members: list[tuple[TarEntry, bytes]]) -> None:
    with extract_and_mount(work_dir, build_tar(members)) as (extracted, image):
        assert (extracted is None) == (image is None)
        if extracted and image:
            assert describe_tree(image) == describe_tree(extracted)


def test_large_directories_and_many_hard_links(work_dir: Path) -> None:
    members = [(TarEntry(f"d/{number:05}-{'é' * (number % 40)}", size=1), b"x") for number in range(3000)]
    members += [(TarEntry(f"hard-{number}", HARD_LINK, link="d/00000-"), b"") for number in range(300)]
    with extract_and_mount(work_dir, build_tar(members)) as (extracted, image):
        assert extracted
        assert image
        assert describe_tree(image) == describe_tree(extracted)
        assert (image / "hard-7").stat().st_nlink == 301
