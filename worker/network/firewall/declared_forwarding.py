"""Reads for which IP versions the administrator has turned forwarding on in the host's sysctl files."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

# A later directory hides the files of the same name in earlier ones.
_SYSCTL_FILES = ("usr/lib/sysctl.d/*.conf", "run/sysctl.d/*.conf", "etc/sysctl.d/*.conf")
_SYSCTL_PATTERNS = {4: "net.ipv4.(?:ip_forward|conf.all.forwarding)", 6: "net.ipv6.conf.all.forwarding"}


def list_declared_versions(host: Path = Path("/")) -> set[int]:
    """Return the IP versions whose last assignment turns forwarding on. This blocks."""
    text = "\n".join(_read_sysctl_files(host))
    declared = set()
    for version, name in _SYSCTL_PATTERNS.items():
        values = re.findall(rf"^\s*-?{name}\s*=\s*(\d+)\s*$", text, re.MULTILINE)
        if values and values[-1] != "0":
            declared.add(version)
    return declared


def _read_sysctl_files(host: Path) -> Iterator[str]:
    """Yield the files in the order in which `sysctl --system` applies them."""
    by_name = {file.name: file for pattern in _SYSCTL_FILES for file in host.glob(pattern)}
    ordered = [by_name[name] for name in sorted(by_name)]
    for file in (*ordered, host / "etc/sysctl.conf"):
        with suppress(OSError):
            yield file.read_text(errors="replace")
