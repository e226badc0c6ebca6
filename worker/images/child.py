"""Runs one file system job for the daemon: `python -m worker.images.child '<job as JSON>'`.

The result is one JSON line on stdout: {"ok": …} or {"error": code, "message": …}. The "get" and "export" jobs then write a tar stream.
That stream is framed (worker/images/frames.py). So is the input of "put", if the job sets "frames".

At worst, a malicious archive crashes this process. The process dies with the daemon.
"""

from __future__ import annotations

import errno
import json
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from common.development import FREE_SPACE_HINT
from common.errors import InvalidArgument, ShoalError
from worker.images import archive_split, containerpath
from worker.images.frames import SparseFrameEncoder, decode_sparse_frames
from worker.images.job_types import (
    CommitLayerJob,
    CopyDirectoryJob,
    ExportRootJob,
    ExtractLayerJob,
    FileJob,
    GetArchiveJob,
    PutArchiveJob,
    RemovePathsJob,
    SplitArchiveJob,
    StatPathJob,
    StreamingFileJob,
)
from worker.images.layer_io import (
    extract_tar,
    read_chunks,
    read_growing_file,
    read_magic,
    unpack_and_store_layer,
    unpack_layer,
)
from worker.images.rootview import open_container_root
from worker.images.tar.compression import decompress
from worker.images.tar.extractor import TarExtractOptions
from worker.images.tar.packer import TarPacker, assemble_tar_stream
from worker.images.tar.tarread import TarByteReader
from worker.runtime.child_job import accept_job

_STDIN, _STDOUT = 0, 1


def _extract_layer(job: ExtractLayerJob) -> Any:
    options = TarExtractOptions(max_bytes=job["max_bytes"])
    return unpack_and_store_layer(
        read_chunks(_STDIN), Path(job["folder"]), Path(job["blob"]), options, job["form"], job.get("source")
    )._asdict()


def _extract_pulled_layer(job: ExtractLayerJob) -> Any:
    options = TarExtractOptions(max_bytes=job["max_bytes"])
    return unpack_layer(
        read_growing_file(Path(job["blob"]), _STDIN), Path(job["folder"]), options, job["form"]
    )._asdict()


def _commit_layer(job: CommitLayerJob) -> Any:
    chunks = assemble_tar_stream(TarPacker(whiteouts=True).pack_tree(_open_directory(job["upper"]), ""))
    return unpack_and_store_layer(
        chunks, Path(job["folder"]), Path(job["blob"]), TarExtractOptions(), job["form"]
    )._asdict()


def _split_archive(job: SplitArchiveJob) -> Any:
    return archive_split.split_archive_into_files(read_chunks(_STDIN), Path(job["folder"]), job["max_bytes"])


def _copy_directory(job: CopyDirectoryJob) -> Any:
    """Copy a directory's contents into an empty directory. With `whole`, also copy the top directory's owner and mode."""
    chunks = assemble_tar_stream(
        TarPacker(sparse=True).pack_tree(_open_directory(job["path"]), "." if job["whole"] else "")
    )
    extract_tar(chunks, Path(job["folder"]), TarExtractOptions(whiteouts=False), create=False)
    return None


def _stat_path(job: StatPathJob) -> Any:
    return containerpath.stat_path(open_container_root(job), job["path"])


def _put_archive(job: PutArchiveJob) -> Any:
    options = TarExtractOptions(
        whiteouts=False, owner=_owner(job), keep_kind=job["keep_kind"], keep_links=job["keep_links"]
    )
    root = open_container_root(job)
    chunks = decode_sparse_frames(sys.stdin.buffer.read) if job.get("frames") else read_chunks(_STDIN)
    containerpath.put_archive(root, job["path"], TarByteReader(decompress(read_magic(chunks), chunks)), options)
    return None


def _remove_paths(job: RemovePathsJob) -> None:
    """Remove paths from a container. The list is read from stdin because it can be long."""
    containerpath.remove_paths(open_container_root(job), json.loads(b"".join(read_chunks(_STDIN))))


def _owner(job: PutArchiveJob) -> tuple[int, int] | None:
    owner = job.get("owner")
    return (owner[0], owner[1]) if owner else None


_JOBS: dict[str, Callable[[Any], Any]] = {
    "layer": _extract_layer,
    "pulled": _extract_pulled_layer,
    "commit": _commit_layer,
    "members": _split_archive,
    "copy": _copy_directory,
    "stat": _stat_path,
    "put": _put_archive,
    "remove": _remove_paths,
}


def _get_archive(job: GetArchiveJob) -> tuple[Any, Iterator[bytes]]:
    root = open_container_root(job)
    return containerpath.stat_path(root, job["path"]), containerpath.get_archive(
        root, job["path"], sparse=job.get("sparse", False)
    )


def _export_rootfs(job: ExportRootJob) -> tuple[Any, Iterator[bytes]]:
    return None, assemble_tar_stream(TarPacker().pack_tree(open_container_root(job), ""))


_STREAMING_JOBS: dict[str, Callable[[Any], tuple[Any, Iterator[bytes]]]] = {
    "get": _get_archive,
    "export": _export_rootfs,
}


def _open_directory(path: str) -> int:
    return os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)


def _run(job: FileJob | StreamingFileJob) -> None:
    if stream := _STREAMING_JOBS.get(job["do"]):
        head, chunks = stream(job)
        _send_response({"ok": head})
        framer = SparseFrameEncoder()
        for chunk in chunks:
            for part in framer.encode(chunk):
                _write(part)
        _write(framer.flush())
    else:
        _send_response({"ok": _JOBS[job["do"]](job)})


def _send_response(response: dict[str, Any]) -> None:
    _write(json.dumps(response).encode() + b"\n")


def _write(data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(_STDOUT, view) :]


def _error_code(error: OSError) -> str:
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return "no_space"
    if error.errno == errno.EROFS:
        return "forbidden"
    return InvalidArgument.code if error.errno in (errno.ELOOP, errno.ENAMETOOLONG) else ShoalError.code


def _error_message(error: OSError) -> str:
    if error.errno == errno.EROFS:
        return (
            f"cannot write {error.filename!r}: the container's root file system or the mount at that path is read-only"
        )
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return f"no space left on device: remove unused data with `shoal system prune` ({FREE_SPACE_HINT})"
    return f"{error.strerror or error}: {error.filename}" if error.filename else str(error)


def error_response(error: ShoalError | OSError) -> dict[str, Any]:
    if isinstance(error, ShoalError):
        return {"error": error.code, "message": error.message}
    return {"error": _error_code(error), "message": _error_message(error)}


def _run_and_report(job: FileJob | StreamingFileJob) -> int:
    try:
        _run(job)
    except BrokenPipeError:
        raise
    except (ShoalError, OSError) as error:
        _send_response(error_response(error))
    else:
        return 0
    return 1


def main() -> int:
    job = accept_job()
    os.umask(0)
    try:
        return _run_and_report(job)
    except BrokenPipeError:
        return 1  # the daemon closed the pipe: its client disconnected


if __name__ == "__main__":
    os._exit(main())  # nothing is buffered, and the daemon would wait for the interpreter's cleanup
