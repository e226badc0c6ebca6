"""Gives lab hosts name servers."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

from examples.lab.layout import OUTSIDE

if TYPE_CHECKING:
    from examples.lab.host import Host


def set_nameserver(host: Host, address: str) -> None:
    """Replace the host's resolv.conf. It is empty if `address` is."""
    file = host.root / "etc/resolv.conf"
    file.unlink(missing_ok=True)  # a symbolic link could point to this machine's file
    file.write_text(f"nameserver {address}\n" if address else "")


def build_forwarder_command(address: str) -> list[str]:
    """Return a command that starts a name server at `address`, which forwards to the one on the bridge."""
    return [sys.executable, "-I", "-S", str(Path(__file__).with_name("resolver.py")), address, OUTSIDE]
