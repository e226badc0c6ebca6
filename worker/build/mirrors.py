"""Clients' folders that are kept from build to build: the daemon's side of worker/build/files/mirror.py."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Literal

from common.errors import Conflict
from worker.build.base import BuildContext
from worker.build.helpers import HelperPool


class ContentsMissing(Conflict):
    """Nothing was changed: a transfer needs the contents of these files, by their numbers in its listing."""

    def __init__(self, numbers: list[int]) -> None:
        super().__init__(f"{len(numbers)} files of the build context are not here yet: send their contents along")
        self.file_indexes = numbers


async def update_mirror(
    helpers: HelperPool, folder: Path, client: Literal["shoal", "buildkit"], transfer: AsyncIterator[bytes]
) -> BuildContext:
    """Make `folder` hold what the transfer (common/listing.py) tells of. Raises Lacking, InvalidArgument, TooLarge, NoSpace."""
    answer = await helpers.run("mirror", transfer, folder=str(folder), client=client, now=time.time_ns())
    if "wanted" in answer:
        raise ContentsMissing(answer["wanted"])
    return BuildContext(folder=Path(answer["files"]), identity=answer["identity"])
