"""Reads and writes the archive format of `docker context export`: meta.json, and the TLS files under tls/docker/."""

from __future__ import annotations

import io
import json
import tarfile
import zipfile
from typing import Any

from cli.api.errors import CliError

TLS_FILE_NAMES = {"ca": "ca.pem", "cert": "cert.pem", "key": "key.pem"}
_META_FILE, _TLS_DIR = "meta.json", "tls/docker/"
_MAX_MEMBER_SIZE = 1 << 20  # bytes
_INVALID_ARCHIVE_MESSAGE = "not a context archive: expected a file from `shoal user create` or `docker context export`"


def pack_cli_context(
    name: str, host: str, description: str, files: dict[str, bytes], *, skip_verify: bool = False
) -> bytes:
    """Create a context archive. `files` uses the keys of TLS_FILE_NAMES."""
    docker = {"Host": host, "SkipTLSVerify": skip_verify}
    meta = {"Name": name, "Metadata": {"Description": description}, "Endpoints": {"docker": docker}}
    target = io.BytesIO()
    with tarfile.open(fileobj=target, mode="w") as archive:
        _add_member(archive, _META_FILE, json.dumps(meta).encode())
        for key, data in files.items():
            _add_member(archive, _TLS_DIR + TLS_FILE_NAMES[key], data)
    return target.getvalue()


def _add_member(archive: tarfile.TarFile, name: str, data: bytes) -> None:
    member = tarfile.TarInfo(name)
    member.size, member.mode = len(data), 0o600
    archive.addfile(member, io.BytesIO(data))


def unpack_cli_context(data: bytes) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return (the endpoint with its Description, the TLS files keyed as in TLS_FILE_NAMES). Raises CliError."""
    members = _read_members(data)
    try:
        meta = json.loads(members[_META_FILE])
        docker = {"Description": (meta.get("Metadata") or {}).get("Description") or "", **meta["Endpoints"]["docker"]}
    except (KeyError, TypeError, AttributeError, ValueError):
        raise CliError(_INVALID_ARCHIVE_MESSAGE) from None
    if not isinstance(docker.get("Host"), str):
        raise CliError("invalid context archive: it has no daemon address")
    return docker, {key: members[_TLS_DIR + file] for key, file in TLS_FILE_NAMES.items() if _TLS_DIR + file in members}


def _read_members(data: bytes) -> dict[str, bytes]:
    names = {_META_FILE, *(_TLS_DIR + file for file in TLS_FILE_NAMES.values())}
    try:
        if zipfile.is_zipfile(io.BytesIO(data)):
            with zipfile.ZipFile(io.BytesIO(data)) as zip_file:
                return {
                    i.filename: zip_file.read(i)
                    for i in zip_file.infolist()
                    if i.filename in names and i.file_size <= _MAX_MEMBER_SIZE
                }
        with tarfile.open(fileobj=io.BytesIO(data)) as archive:
            files = (
                (m.name, archive.extractfile(m))
                for m in archive
                if m.name in names and m.isfile() and m.size <= _MAX_MEMBER_SIZE
            )
            return {name: file.read() for name, file in files if file is not None}
    except (tarfile.TarError, zipfile.BadZipFile, OSError, RuntimeError):
        raise CliError(_INVALID_ARCHIVE_MESSAGE) from None
