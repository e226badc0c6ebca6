"""Tests the entries that the daemon writes into layers, exports and the archives of `cp`."""

import os
from pathlib import Path

from worker.images.tar.packer import TarPacker, assemble_tar_stream
from worker.images.tar.tarformat import HARD_LINK
from worker.images.tar.tarread import TarByteReader, read_tar_entries


def test_hard_link_repeats_the_metadata_of_its_file(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("content")
    if os.geteuid() == 0:
        os.chown(file, 1001, 1002)
    file.chmod(0o2750)
    os.setxattr(file, "user.origin", b"store")
    os.utime(file, (0, 1_700_000_000))
    os.link(file, tmp_path / "link")

    directory = os.open(tmp_path, os.O_RDONLY)
    stream = assemble_tar_stream(TarPacker().pack_tree(directory, ""))
    first, link = (entry for entry, _ in read_tar_entries(TarByteReader(stream)))
    os.close(directory)

    assert (link.mode, link.uid, link.gid) == (0o2750, file.stat().st_uid, file.stat().st_gid)
    assert (link.mtime, link.xattrs) == (1_700_000_000, {"user.origin": b"store"})
    assert link == first._replace(name="link", type=HARD_LINK, size=0, link="file")
