"""Performs a build's file operations in a child process: `python -m worker.builder.files.helper '{"parent": pid}'`.

The helper reads one job per line from stdin and writes one response per line to stdout, in the format of worker/images/child.py. It
exits at the end of its input and dies with the daemon. A streaming job is followed by data frames, each prefixed with a
4-byte length. An empty frame marks the end of the data.
"""

from __future__ import annotations

import json
import os
import stat
import sys
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path
from posixpath import normpath
from typing import Any, BinaryIO

from common.errors import ShoalError
from common.fs.dockerignore import IgnoreMatcher
from worker.builder.files import content_recovery, content_store, copying, mirror, selection, stubs, targets
from worker.builder.files.job_types import (
    ApplyDockerignoreJob,
    BuildFileJob,
    MergeLayersJob,
    PackLayerJob,
    UnpackContextJob,
)
from worker.images.child import error_response
from worker.images.diff import disk_usage
from worker.images.layer_io import pack_layer
from worker.images.tar.compression import decompress, read_magic
from worker.images.tar.extractor import TarExtractOptions, TarExtractor
from worker.images.tar.packer import TarPacker, assemble_tar_stream
from worker.images.tar.tarformat import HARD_LINK, TarEntry
from worker.images.tar.tarread import TarByteReader, read_tar_entries
from worker.runtime.child_job import accept_job, clear_umask

_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def _unpack(job: UnpackContextJob, chunks: Iterator[bytes]) -> None:
    root = os.open(job["folder"], _DIR_FLAGS)
    try:
        with TarExtractor(root, TarExtractOptions(whiteouts=False, max_bytes=job["max_bytes"])) as extractor:
            entries = read_tar_entries(TarByteReader(decompress(read_magic(chunks), chunks)))
            extractor.extract_entries((_confine_entry(entry), data) for entry, data in entries)
            extractor.set_directory_mtimes()
    finally:
        os.close(root)


def _confine_entry(entry: TarEntry) -> TarEntry:
    """Confine an entry to the context. Some clients name files relative to a subdirectory, so "../a" means the context's "a"."""
    link = _confine_path(entry.link) if entry.type == HARD_LINK else entry.link
    return entry._replace(name=_confine_path(entry.name), link=link)


def _confine_path(name: str) -> str:
    return normpath("/" + name).lstrip("/") if ".." in name else name


def _read_frames(stdin: BinaryIO) -> Iterator[bytes]:
    while size := int.from_bytes(stdin.read(4), "big"):
        yield stdin.read(size)


def _pack(job: PackLayerJob) -> dict[str, Any]:
    dir_fd = os.open(job["upper"], _DIR_FLAGS)
    try:
        diff_id, digest, size = pack_layer(
            assemble_tar_stream(TarPacker(whiteouts=True).pack_tree(dir_fd, "")), Path(job["blob"])
        )
    finally:
        os.close(dir_fd)
    return {"diff_id": diff_id, "digest": digest, "blob_size": size, "size": disk_usage(Path(job["upper"]))}


def _merge(job: MergeLayersJob) -> None:
    """Apply the overlay upper directories job["uppers"], lowest first, to the base image mounted at job["root"]."""
    root = os.open(job["root"], _DIR_FLAGS)
    try:
        for upper in job["uppers"]:
            dir_fd = os.open(upper, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                with TarExtractor(root, TarExtractOptions(apply_whiteouts=True)) as extractor:
                    extractor.extract(
                        TarByteReader(assemble_tar_stream(TarPacker(whiteouts=True, sparse=True).pack_tree(dir_fd, "")))
                    )
            finally:
                os.close(dir_fd)
    finally:
        os.close(root)


def apply_dockerignore(job: ApplyDockerignoreJob) -> None:
    """Remove the files under job["root"] that are excluded by the .dockerignore lines in job["patterns"]."""
    ignore = IgnoreMatcher(job["patterns"])
    dir_fd = os.open(job["root"], os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        _remove_excluded(dir_fd, "", ignore)
    finally:
        os.close(dir_fd)


def _remove_excluded(dir_fd: int, path: str, ignore: IgnoreMatcher) -> None:
    for base in os.listdir(dir_fd):
        child_path = f"{path}/{base}" if path else base
        is_dir = stat.S_ISDIR(os.stat(base, dir_fd=dir_fd, follow_symlinks=False).st_mode)
        excluded = ignore.excludes(child_path)
        if not is_dir:
            if excluded:
                os.unlink(base, dir_fd=dir_fd)
            continue
        child = os.open(base, _DIR_FLAGS, dir_fd=dir_fd)
        try:
            _remove_excluded(child, child_path, ignore)
            if excluded and not os.listdir(child):
                os.rmdir(base, dir_fd=dir_fd)
        finally:
            os.close(child)


_JOBS: dict[str, Callable[[Any], Any]] = {
    "digest": selection.digest_sources,
    "copy": copying.copy_sources,
    "folder": targets.create_workdir,
    "leave_out": apply_dockerignore,
    "stubs": stubs.create_mount_points,
    "unstub": stubs.remove_mount_points,
    "pack": _pack,
    "merge": _merge,
    "usage": lambda job: disk_usage(Path(job["folder"])),
    "mirrored": mirror.size,
    "checkout": content_store.check_out_tree,
}
_STREAMING_JOBS: dict[str, Callable[[Any, Iterator[bytes]], Any]] = {
    "unpack": _unpack,
    "mirror": mirror.update,
    "missing": content_store.find_missing,
    "recover": content_recovery.recover_content,
    "receive": content_store.receive_tree,
}


def _run_job(job: BuildFileJob, stdin: BinaryIO) -> dict[str, Any]:
    streaming = _STREAMING_JOBS.get(job["do"])
    chunks = _read_frames(stdin) if streaming else iter(())
    try:
        return {"ok": streaming(job, chunks) if streaming else _JOBS[job["do"]](job)}
    except (ShoalError, OSError) as error:
        return error_response(error)
    finally:
        deque(chunks, maxlen=0)  # drain the remaining input of a failed job


def main() -> int:
    accept_job()
    clear_umask()
    stdin = sys.stdin.buffer
    while line := stdin.readline():
        os.write(1, json.dumps(_run_job(json.loads(line), stdin)).encode() + b"\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
