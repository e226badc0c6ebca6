"""Tests member paths in a build context archive."""

import io
import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest


@pytest.mark.needs("root")
def test_archive_paths_cannot_escape_the_context(tmp_path: Path) -> None:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name in ("../a", "/b", "sub/../../../c"):
            info = tarfile.TarInfo(name)
            info.size = 1
            tar.addfile(info, io.BytesIO(b"x"))
        link = tarfile.TarInfo("d")
        link.type, link.linkname = tarfile.LNKTYPE, "../a"
        tar.addfile(link)
    (tmp_path / "context").mkdir()
    job = {"do": "unpack", "folder": str(tmp_path / "context"), "max_bytes": -1}
    data = buffer.getvalue()
    result = subprocess.run(
        [sys.executable, "-m", "worker.builder.files.helper", json.dumps({"parent": os.getpid()})],
        input=json.dumps(job).encode() + b"\n" + len(data).to_bytes(4, "big") + data + bytes(4),
        capture_output=True,
        check=True,
    )
    assert {path.relative_to(tmp_path).as_posix() for path in tmp_path.rglob("*")} == {
        "context", "context/a", "context/b", "context/c", "context/d",
    }, result.stdout  # fmt: skip
