"""Serves a base image whose tag moves, in a daemon's network namespace, and builds projects on it."""

from __future__ import annotations

import asyncio
import ctypes
import json
import os
import threading
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path

from tests.harness.daemon import Daemon
from tests.harness.images import layer
from tests.harness.registry import OCI, FakeRegistry

CLONE_NEWNET = 0x40000000


class MovingBase:
    """Publishes `name` for amd64 and arm64. Each image has the label `base`, such as "amd64 2", which builds inherit."""

    def __init__(self, registry: FakeRegistry) -> None:
        self.registry = registry
        self.tag = os.urandom(4).hex()
        self.name = f"{registry.host}/base-{self.tag}:{self.tag}"
        self.publish(1)

    def publish(self, release: int, architectures: tuple[str, ...] = ("amd64", "arm64")) -> None:
        entries = []
        for architecture in architectures:
            label = f"{architecture} {release}"
            layers = [layer({"release": f"{self.tag} {label}".encode()})]
            created = f"2020-01-{release:02}T00:00:00Z"
            image = self.registry.image("", layers, architecture=architecture, created=created, Labels={"base": label})
            entries.append(image | {"platform": {"os": "linux", "architecture": architecture}})
        self.registry.manifest(self.tag, f"{OCI}index.v1+json", {"manifests": entries})

    def write_context(self, directory: Path, code: str = "one") -> str:
        directory.mkdir(exist_ok=True)
        (directory / "Dockerfile").write_text(f"FROM {self.name}\nCOPY code /\n")
        (directory / "code").write_text(code)
        return str(directory)


def read_base_label(shoald: Daemon, name: str) -> str:
    return str(json.loads(shoald.docker("inspect", name))[0]["Config"]["Labels"]["base"])


@contextmanager
def serve_registry(shoald: Daemon) -> Iterator[FakeRegistry]:
    """Serve a FakeRegistry on the daemon's loopback address, from a thread."""
    registry = FakeRegistry()
    stack = AsyncExitStack()
    loop = asyncio.new_event_loop()

    def run() -> None:
        with open(f"/run/netns/{shoald.netns}") as namespace:
            assert ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) == 0
        loop.run_forever()

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    asyncio.run_coroutine_threadsafe(stack.enter_async_context(registry.serve()), loop).result(30)
    try:
        yield registry
    finally:
        registry.hangs = False
        asyncio.run_coroutine_threadsafe(stack.aclose(), loop).result(30)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
