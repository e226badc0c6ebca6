"""Caches one compiled seccomp filter per distinct profile in the root directory.

Compiling the profile takes more than half of crun's start time. The filter is obtained by creating a dummy container that is
never started, and is passed to real containers in an annotation. Their linux.seccomp then denies everything, so a runtime that
ignores the annotation fails closed. Runtimes other than crun get the profile itself.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import json
import os
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from common.ids import random_hex_id
from common.settings import DaemonSettings
from worker.runtime.oci import OciRuntime

_BPF_ANNOTATION = "run.oci.seccomp_bpf_data"
_DUMMY_PREFIX = "seccomp-"  # names the containers and directories used for compiling
_DENY_ALL = {"defaultAction": "SCMP_ACT_ERRNO"}


class SeccompConfig(NamedTuple):
    """Holds the linux.seccomp value and the annotations for config.json."""

    linux: dict[str, Any]
    annotations: dict[str, str]


class SeccompCache:
    """Stores compiled filters, keyed by a digest of the profile and the runtime version."""

    def __init__(self, settings: DaemonSettings, runtime: OciRuntime) -> None:
        self._cache_dir = settings.root / "seccomp"
        self._state_dir = settings.state
        self._runtime = runtime
        self._filters: dict[str, str] = {}
        self._last_key: tuple[dict[str, Any], str] | None = None  # most recent profile and its key
        self._compile_lock = asyncio.Lock()

    async def remove_leftover_containers(self) -> None:
        """Remove the dummy containers left by a daemon that was killed while compiling."""
        for state in self._runtime.root.glob(f"{_DUMMY_PREFIX}*"):
            await self._runtime.delete(state.name)
        for directory in self._state_dir.glob(f"{_DUMMY_PREFIX}*"):
            shutil.rmtree(directory)

    async def resolve(self, profile: dict[str, Any], runtime: str = "") -> SeccompConfig:
        """Return the fastest safe form of an OCI seccomp `profile` for `runtime` ("" for the daemon's default)."""
        if runtime not in ("", self._runtime.name):
            return SeccompConfig(profile, {})
        key = self._key(profile)
        data = self._filters.get(key) or await self._load(key, profile)
        if not data:
            return SeccompConfig(profile, {})
        return SeccompConfig(_DENY_ALL, {_BPF_ANNOTATION: data})

    def _key(self, profile: dict[str, Any]) -> str:
        """Return the cache key. The last result is reused for the same profile object, which nearly all containers share."""
        if self._last_key is None or self._last_key[0] is not profile:
            text = json.dumps(profile, sort_keys=True)
            self._last_key = profile, hashlib.sha256(f"{self._runtime.version}\n{text}".encode()).hexdigest()
        return self._last_key[1]

    async def _load(self, key: str, profile: dict[str, Any]) -> str:
        """Return the filter in base64, from disk or newly compiled, or "" if it cannot be cached."""
        async with self._compile_lock:
            if not self._runtime.is_crun or "flags" in profile:
                return ""
            if key not in self._filters:
                self._filters[key] = base64.b64encode(await self._read_or_compile(key, profile)).decode()
            return self._filters[key]

    async def _read_or_compile(self, key: str, profile: dict[str, Any]) -> bytes:
        file = self._cache_dir / f"{key}.bpf"
        try:
            return file.read_bytes()
        except FileNotFoundError:
            data = await self._compile(profile)
            if data:
                _write_atomically(file, data)
            return data

    async def _compile(self, profile: dict[str, Any]) -> bytes:
        """Create a dummy container and return the filter that crun wrote for it, or b"" if there is none."""
        id = f"{_DUMMY_PREFIX}{random_hex_id()[:16]}"
        with TemporaryDirectory(dir=self._state_dir, prefix=_DUMMY_PREFIX) as directory:
            bundle = Path(directory)
            for name in ("proc", "dev"):
                (bundle / "rootfs" / name).mkdir(parents=True)
            (bundle / "rootfs" / "none").touch(mode=0o755)
            (bundle / "config.json").write_text(json.dumps(_dummy_config(profile)))
            try:
                await self._runtime.create(id, directory)
                return (self._runtime.root / id / "seccomp.bpf").read_bytes()
            except FileNotFoundError:
                return b""
            finally:
                await asyncio.shield(self._runtime.delete(id))


def _dummy_config(profile: dict[str, Any]) -> dict[str, Any]:
    return {
        "ociVersion": "1.0.2",
        "process": {"user": {"uid": 0, "gid": 0}, "args": ["/none"], "env": [], "cwd": "/"},
        "root": {"path": "rootfs"},
        "mounts": [{"destination": "/proc", "type": "proc", "source": "proc"}],
        "linux": {"namespaces": [{"type": "pid"}, {"type": "mount"}], "seccomp": profile},
    }


def _write_atomically(file: Path, data: bytes) -> None:
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    temporary = file.with_suffix(".new")
    with temporary.open("wb") as out:
        out.write(data)
        out.flush()
        os.fsync(out.fileno())
    temporary.rename(file)
