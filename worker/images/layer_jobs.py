"""Implements the jobs of worker/images/child.py that fill the daemon's own directories: layers, uploads and volumes."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from worker.images.archive_split import split_archive_into_files
from worker.images.layer_io import extract_tar, read_growing_file, unpack_and_store_layer, unpack_layer
from worker.images.tar.compression import read_chunks
from worker.images.tar.extractor import TarExtractOptions
from worker.images.tar.packer import TarPacker, assemble_tar_stream

if TYPE_CHECKING:
    from worker.images.job_types import CommitLayerJob, CopyDirectoryJob, ExtractLayerJob, SplitArchiveJob

_STDIN = 0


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
    return split_archive_into_files(read_chunks(_STDIN), Path(job["folder"]), job["max_bytes"])


def _copy_directory(job: CopyDirectoryJob) -> Any:
    """Copy a directory's contents into an empty directory. With `whole`, also copy the top directory's owner and mode."""
    chunks = assemble_tar_stream(
        TarPacker(sparse=True).pack_tree(_open_directory(job["path"]), "." if job["whole"] else "")
    )
    extract_tar(chunks, Path(job["folder"]), TarExtractOptions(whiteouts=False), create=False)
    return None


def _open_directory(path: str) -> int:
    return os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)


LAYER_JOBS: dict[str, Callable[[Any], Any]] = {
    "layer": _extract_layer,
    "pulled": _extract_pulled_layer,
    "commit": _commit_layer,
    "members": _split_archive,
    "copy": _copy_directory,
}
