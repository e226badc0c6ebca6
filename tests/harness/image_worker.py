"""Exercises an image store in an endless loop, for tests that kill it.

`python -m tests.harness.image_worker DIRECTORY` prints "up" when it starts.
"""

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from pathlib import Path

from common.model.container import ContainerConfig
from common.settings import DaemonSettings
from tests.harness.images import archive, layer
from worker.host.events import EventBus
from worker.images.store import LocalImageStore


async def main(root: Path) -> None:
    store = LocalImageStore(DaemonSettings(root=root, layer_format="files"), EventBus())
    await store.load_and_recover()
    os.write(1, b"up\n")
    number = 0
    while True:
        number += 1
        await _run_cycle(store, number)


async def _run_cycle(store: LocalImageStore, number: int) -> None:
    data = archive([layer({f"f{n}": bytes(5000) for n in range(40)}), layer({"top": str(number).encode()})], ["app"])
    async for _ in store.load_archive(_single_chunk(data)):
        pass
    name = f"c{number}"
    await store.create_writable_layer(name, store.resolve("app"))
    (await store.mount_rootfs(name) / "new").write_text("x")
    await store.commit(name, ContainerConfig(), tag="committed")
    await store.unmount_rootfs(name)
    await store.remove_writable_layer(name)
    await store.removal.remove("committed")


async def _single_chunk(data: bytes) -> AsyncIterator[bytes]:
    yield data


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1])))
