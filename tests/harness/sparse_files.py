"""Creates sparse files and reads them back without reading the holes."""

import os
from collections.abc import Mapping
from pathlib import Path

from common.fs import sparse_files


def make_sparse_file(path: Path, size: int, data: Mapping[int, bytes]) -> Path:
    """Create a sparse file of `size` bytes. `data` maps offsets to content."""
    with path.open("wb") as file:
        for offset, piece in data.items():
            file.seek(offset)
            file.write(piece)
        file.truncate(size)
    return path


def nonzero_pages(path: Path) -> tuple[int, dict[int, bytes]]:
    """Return the file's size and its nonzero pages by offset. Fails if more than 8 MiB is allocated."""
    with path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        found = sparse_files.find_data_segments(file.fileno(), size)
        found = [(0, size)] if found is None else found
        assert sum(length for _, length in found) <= 8 << 20, f"{path} is no longer sparse"
        places = [at for offset, length in found for at in range(offset, offset + length, 4096)]
        return size, {at: page for at in places if any(page := os.pread(file.fileno(), 4096, at))}
