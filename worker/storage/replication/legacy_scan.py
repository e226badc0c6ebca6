"""Serves the scan job of an earlier release's daemon, which starts this code between an upgrade and its restart.

That daemon keeps manifests instead of an index, so each of its syncs builds a temporary index and reads the whole volume.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from msgspec.structs import replace

from worker.storage.replication.index import CHUNK_SIZE, CURRENT, VolumeIndex
from worker.storage.replication.manifest import BLOCK_SIZE, FINGERPRINT_SIZE, FileManifestEntry, write_file_manifest


def export_manifest(index: VolumeIndex, path: Path) -> None:
    write_file_manifest(path, index.fingerprint_key, _iter_entries(index))


def _iter_entries(index: VolumeIndex) -> Iterator[FileManifestEntry]:
    for entry in filter(None, (known.entry for known in index.iter_paths((), None))):
        size = entry.size if entry.is_file else 0
        rows = b"".join(index.get_fingerprints(CURRENT, entry.path, chunk) for chunk in range(-(-size // CHUNK_SIZE)))
        yield replace(entry, fingerprints=rows[: -(-size // BLOCK_SIZE) * FINGERPRINT_SIZE])
