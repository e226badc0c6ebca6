"""Determines the installed HAProxy's version."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
from typing import NamedTuple

from common.errors import Unavailable
from common.web.haproxy_support import FULL_SUPPORT_HAPROXY

PROGRAM = "haproxy"
_QUERY_TIMEOUT = 30.0  # seconds


class HAProxyVersion(NamedTuple):
    major: int
    minor: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"


MIN_VERSION = HAProxyVersion(2, 4)
FULL_SUPPORT_VERSION = HAProxyVersion(*FULL_SUPPORT_HAPROXY)
_versions: dict[tuple[str, int], HAProxyVersion] = {}  # by executable and its change time


async def check_haproxy_version() -> HAProxyVersion:
    """Return the version of the HAProxy on the PATH. Raises Unavailable if there is none, or if it is too old."""
    if (path := shutil.which(PROGRAM)) is None:
        raise Unavailable(f"{PROGRAM} is not installed: run `shoald setup --yes` to install it")
    changed_at = os.stat(path).st_ctime_ns
    if (path, changed_at) not in _versions:
        _versions[path, changed_at] = await asyncio.to_thread(_query_version, path)
    version = _versions[path, changed_at]
    if version < MIN_VERSION:
        raise Unavailable(f"HAProxy {version} is too old: install version {FULL_SUPPORT_VERSION} or later")
    return version


def _query_version(path: str) -> HAProxyVersion:
    try:
        result = subprocess.run([path, "-v"], capture_output=True, text=True, timeout=_QUERY_TIMEOUT, check=False)
    except subprocess.TimeoutExpired:
        raise Unavailable(f"`{path} -v` timed out") from None
    if match := re.search(r"Proxy version (\d+)\.(\d+)", result.stdout):
        return HAProxyVersion(int(match[1]), int(match[2]))
    raise Unavailable(f"`{path} -v` reported no version: {result.stderr.strip() or 'reinstall HAProxy'}")
