"""Resolves the sources of a COPY and computes their digest. Runs in helper processes."""

from __future__ import annotations

import hashlib
import os
from contextlib import ExitStack
from typing import Any, NamedTuple

from common.fs.dockerignore import IgnoreMatcher
from worker.builder.files.job_types import SourceSelection
from worker.builder.files.sources import CopySourcePath, CopySourceTree, find_copy_sources
from worker.images.tar.tarformat import DIRECTORY, HARD_LINK, SYMLINK, TarEntry
from worker.images.tar.tarread import DataReader

_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY


class ResolvedCopySource(NamedTuple):
    """A source under the directory descriptor `root`. `preserved_path` is the part of its path that --parents keeps."""

    root: int
    source: CopySourcePath
    basename: str
    preserved_path: str
    is_download: bool

    @property
    def copies_source_itself(self) -> bool:
        """Whether the source itself is copied. Only a directory's contents are copied, unless --parents keeps its name."""
        return bool(self.preserved_path) or not self.source.is_dir


def resolve_copy_sources(job: SourceSelection, stack: ExitStack) -> list[ResolvedCopySource]:
    """Resolve a job of the form {"sources": [{"root", "pattern"}], "parents"}. Raises NotFound."""
    resolved = []
    for spec in job["sources"]:
        root = os.open(spec["root"], _DIR_FLAGS | os.O_CLOEXEC)
        stack.callback(os.close, root)
        parents = bool(job.get("parents"))
        prefix, pivot, _ = spec["pattern"].partition("/./")
        strip_count = len([part for part in prefix.split("/") if part not in ("", ".")]) if pivot else 0
        for source in find_copy_sources(root, spec["pattern"], globstar=parents, literal=spec.get("literal", False)):
            preserved = "/".join(source.path.split("/")[strip_count:]) if parents else ""
            name = spec.get("name") or os.path.basename(source.path)
            resolved.append(ResolvedCopySource(root, source, name, preserved, spec.get("download", False)))
    return resolved


def digest_sources(job: SourceSelection) -> dict[str, Any]:
    """Return the {"digest", "kind", "count"} of a job's sources.
    The digest covers names, modes, links, extended attributes, content and, if job["owners"] is set, owners, but not times.
    """
    with ExitStack() as stack:
        sources = resolve_copy_sources(job, stack)
        digest = hashlib.sha256()
        excluded = IgnoreMatcher(job["exclude"]) if job.get("exclude") else None
        for item in sources:
            digest.update(
                f"{item.basename if not item.source.is_dir else ''}\0{item.preserved_path}\n".encode(
                    "utf-8", "surrogateescape"
                )
            )
            top = item.copies_source_itself or job.get("top", False)
            for entry, data in CopySourceTree(item.root, item.source, "", excluded).entries(top=top):
                _hash_entry(digest, entry, data, owners=job["owners"])
        kinds = {"dir" if item.source.is_dir else "file" for item in sources}
        return {
            "digest": digest.hexdigest(),
            "kind": kinds.pop() if len(sources) == 1 else "multi",
            "count": len(sources),
        }


def _hash_entry(digest: Any, entry: TarEntry, data: DataReader, *, owners: bool) -> None:
    owner = (entry.uid, entry.gid) if owners else ()
    attributes = sorted((name, value) for name, value in entry.xattrs.items())
    size = entry.size if entry.type != DIRECTORY else 0
    mode = 0 if entry.type in (SYMLINK, HARD_LINK) else entry.mode
    head = (entry.name, entry.type, mode, owner, size, entry.link, entry.major, entry.minor, attributes)
    digest.update(repr(head).encode("utf-8", "surrogateescape"))
    if entry.size:
        content = hashlib.sha256()
        for view in data():
            content.update(view)
        digest.update(content.digest())
