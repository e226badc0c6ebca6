"""Lists a replica for a primary whose index does not know the replica's snapshot."""

from __future__ import annotations

import os
from collections.abc import Iterator

from msgspec.structs import replace

from worker.storage.replication.content import FileBlockReader
from worker.storage.replication.manifest import FileManifestEntry
from worker.storage.replication.walk import READ_FLAGS, HardlinkFinder, build_manifest_entry, walk_tree


def iter_replica_entries(root_fd: int, key: bytes) -> Iterator[FileManifestEntry]:
    """Yield the entries of a directory tree that is not changing, with their fingerprints."""
    reader = FileBlockReader(key)
    hardlinks = HardlinkFinder()
    for item in walk_tree(root_fd, lambda: None):
        entry = replace(build_manifest_entry(item, item.status), hardlink_source=hardlinks.find_source(item))
        if entry.is_file:
            fd = os.open(item.name, READ_FLAGS, dir_fd=item.dir_fd)
            try:
                entry = replace(entry, fingerprints=reader.fingerprint_file(fd, entry.size))
            finally:
                os.close(fd)
        yield entry
