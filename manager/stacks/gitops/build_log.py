"""Stores the end of a build's log in its record, compressed and encrypted, so that it survives the node that ran the build."""

from __future__ import annotations

import zlib

from msgspec.structs import replace

from common.model.stack import StackBuild
from manager.state.vault import Vault

MAX_LOG_SIZE = 256 << 10  # bytes
MAX_COMPRESSED_SIZE = 24 << 10  # bytes; every change to a stack rewrites its logs


class BuildLog:
    """Holds the log of all attempts. `size` counts its bytes, including those that were dropped from its start."""

    def __init__(self, vault: Vault, stack_id: str, build: StackBuild) -> None:
        self._vault = vault
        self._stack_id = stack_id
        self._tail = bytearray(zlib.decompress(vault.unseal(stack_id, build.log)) if build.log else b"")
        self.size = build.log_size

    def append(self, text: str) -> None:
        data = text.encode()
        self.size += len(data)
        self._tail += data
        del self._tail[:-MAX_LOG_SIZE]

    def read(self, offset: int) -> str:
        dropped = self.size - len(self._tail)
        notice = f"[{dropped - offset} bytes omitted]\n" if offset < dropped else ""
        return notice + self._tail[max(offset - dropped, 0) :].decode(errors="ignore")

    def store_in(self, build: StackBuild) -> StackBuild:
        if build.log_size == self.size:
            return build
        while len(compressed := zlib.compress(self._tail, level=1)) > MAX_COMPRESSED_SIZE:
            del self._tail[: len(self._tail) // 2]
        return replace(build, log=self._vault.seal(self._stack_id, compressed), log_size=self.size)
