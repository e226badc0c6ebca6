"""Runs one file system job for the daemon: `python -m worker.images.child '<job as JSON>'`.

The result is one JSON line on stdout: {"ok": …} or {"error": code, "message": …}. The "get" and "export" jobs then write a tar stream.
That stream is framed (worker/images/frames.py). So is the input of "put", if the job sets "frames".

At worst, a malicious archive crashes this process. The process dies with the daemon.

A small job's time is mostly this process's start, so modules that `cp` and `export` do not need are imported on demand.
"""

from __future__ import annotations

import errno
import json
import os
import sys
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from common.development import FREE_SPACE_HINT
from common.errors import InvalidArgument, ShoalError
from worker.images import containerpath
from worker.images.frames import SparseFrameEncoder, decode_sparse_frames
from worker.images.rootview import open_container_root
from worker.images.tar.compression import decompress, import_codecs, read_chunks, read_magic
from worker.images.tar.extractor import TarExtractOptions
from worker.images.tar.packer import TarPacker, assemble_tar_stream
from worker.images.tar.tarread import TarByteReader
from worker.runtime.child_job import accept_job, clear_umask

if TYPE_CHECKING:
    from worker.images.job_types import (
        ExportRootJob,
        FileJob,
        GetArchiveJob,
        PutArchiveJob,
        RemovePathsJob,
        StatPathJob,
        StreamingFileJob,
    )

_STDIN, _STDOUT = 0, 1


def _run_layer_job(job: FileJob) -> Any:
    from worker.images.layer_jobs import LAYER_JOBS

    return LAYER_JOBS[job["do"]](job)


def _stat_path(job: StatPathJob) -> Any:
    return containerpath.stat_path(open_container_root(job), job["path"])


def _put_archive(job: PutArchiveJob) -> Any:
    options = TarExtractOptions(
        whiteouts=False, owner=_owner(job), keep_kind=job["keep_kind"], keep_links=job["keep_links"]
    )
    if job.get("users"):
        import_codecs()  # in the user namespace, this process may not be allowed to read them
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
    "layer": _run_layer_job,
    "pulled": _run_layer_job,
    "commit": _run_layer_job,
    "members": _run_layer_job,
    "copy": _run_layer_job,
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
    clear_umask()
    try:
        return _run_and_report(job)
    except BrokenPipeError:
        return 1  # the daemon closed the pipe: its client disconnected


if __name__ == "__main__":
    os._exit(main())  # nothing is buffered, and the daemon would wait for the interpreter's cleanup
