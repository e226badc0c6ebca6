"""Tests that the tar reader rejects malformed pax records."""

import tarfile

import pytest

from common.errors import InvalidArgument
from worker.images.tar.tarread import TarByteReader, read_tar_entries


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        (b"SCHILY.xattr.user.\xff", b"1", "extended attribute name is not valid UTF-8"),
        (b"mtime", b"nan", "field 'mtime' is not a number"),
    ],
)
def test_malformed_pax_record_is_rejected(key: bytes, value: bytes, message: str) -> None:
    body = b" %s=%s\n" % (key, value)
    record = b"%d%s" % (len(body) + 2, body)  # the length includes its own two digits
    extended = tarfile.TarInfo("pax")
    extended.type, extended.size = tarfile.XHDTYPE, len(record)
    archive = extended.tobuf() + record.ljust(tarfile.BLOCKSIZE, b"\0") + tarfile.TarInfo("file").tobuf()
    with pytest.raises(InvalidArgument, match=message):
        list(read_tar_entries(TarByteReader(iter([archive]))))
