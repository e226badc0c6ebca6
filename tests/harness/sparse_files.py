"""Creates sparse files and reads them back without reading the holes."""

import os
from collections.abc import Mapping
from pathlib import Path

from common.fs import sparse_files


def make_sparse_file(path: Path, size: int, data: Mapping[int, bytes]) -> Path:
    """Create a sparse file of `size` bytes. `data` maps offsets to content."""
    with path.open("wb") as file:
        for offset, content in data.items():
            file.seek(offset)
            file.write(content)
        file.truncate(size)
    return path


def nonzero_pages(path: Path) -> tuple[int, dict[int, bytes]]:
    """Return the file's size and its nonzero pages by offset. Fails if more than 8 MiB is allocated."""
    with path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        segments = sparse_files.find_data_segments(file.fileno(), size)
        segments = [(0, size)] if segments is None else segments
        assert sum(length for _, length in segments) <= 8 << 20, f"{path} is no longer sparse"
        offsets = [at for offset, length in segments for at in range(offset, offset + length, 4096)]
        return size, {at: page for at in offsets if any(page := os.pread(file.fileno(), 4096, at))}
