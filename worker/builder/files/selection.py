"""Resolves the sources of a COPY and computes their digest. Runs in helper processes."""

from __future__ import annotations

import hashlib
import os
from contextlib import ExitStack
from typing import Any, NamedTuple

from common.fs.dockerignore import IgnoreMatcher
from worker.builder.files.sources import SourcePath, SourceTree, find_sources
from worker.images.tar.tarformat import DIRECTORY, HARD_LINK, SYMLINK, TarEntry
from worker.images.tar.tarread import DataReader

_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY


class ResolvedSource(NamedTuple):
    """A source under the directory descriptor `root`. `named` is its base name, and `kept` is the path preserved by --parents."""

    root: int
    source: SourcePath
    named: str
    kept: str

    @property
    def includes_top(self) -> bool:
        """Whether the source itself is copied. For a directory, only the contents are, unless --parents preserves its name."""
        return bool(self.kept) or not self.source.folder


def resolve_sources(job: dict[str, Any], stack: ExitStack) -> list[ResolvedSource]:
    """Resolve a job of the form {"sources": [{"root", "pattern"}], "parents"}. Raises NotFound."""
    found = []
    for given in job["sources"]:
        root = os.open(given["root"], _DIR_FLAGS | os.O_CLOEXEC)
        stack.callback(os.close, root)
        parents = bool(job.get("parents"))
        above, pivot, _ = given["pattern"].partition("/./")
        left_out = len([part for part in above.split("/") if part not in ("", ".")]) if pivot else 0
        for source in find_sources(root, given["pattern"], deep=parents):
            kept = "/".join(source.path.split("/")[left_out:]) if parents else ""
            found.append(ResolvedSource(root, source, given.get("name") or os.path.basename(source.path), kept))
    return found


def digest_sources(job: dict[str, Any]) -> dict[str, Any]:
    """Return the {"digest", "kind", "count"} of a job's sources.

    The digest covers names, modes, links, extended attributes and content, but not times. It covers owners only if job["owners"]
    is set.
    """
    with ExitStack() as stack:
        sources = resolve_sources(job, stack)
        total = hashlib.sha256()
        excluded = IgnoreMatcher(job["exclude"]) if job.get("exclude") else None
        for one in sources:
            total.update(
                f"{one.named if not one.source.folder else ''}\0{one.kept}\n".encode("utf-8", "surrogateescape")
            )
            for entry, data in SourceTree(one.root, one.source, "", excluded).entries(top=one.includes_top):
                _hash_entry(total, entry, data, owners=job["owners"])
        kinds = {"dir" if one.source.folder else "file" for one in sources}
        return {
            "digest": total.hexdigest(),
            "kind": kinds.pop() if len(sources) == 1 else "multi",
            "count": len(sources),
        }


def _hash_entry(total: Any, entry: TarEntry, data: DataReader, *, owners: bool) -> None:
    owner = (entry.uid, entry.gid) if owners else ()
    attributes = sorted((name, value) for name, value in entry.xattrs.items())
    size = entry.size if entry.type != DIRECTORY else 0
    mode = 0 if entry.type in (SYMLINK, HARD_LINK) else entry.mode
    head = (entry.name, entry.type, mode, owner, size, entry.link, entry.major, entry.minor, attributes)
    total.update(repr(head).encode("utf-8", "surrogateescape"))
    if entry.size:
        content = hashlib.sha256()
        for view in data():
            content.update(view)
        total.update(content.digest())
