"""Hatch metadata hook that declares the executables.

`shoal` is normally the script packaging/bin/shoal, which starts faster than an entry point. Windows cannot run scripts, so a
build there declares the entry point too, for which the installer creates shoal.exe.
"""

from __future__ import annotations

import sys
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface


class Scripts(MetadataHookInterface):
    def update(self, metadata: dict[str, Any]) -> None:
        metadata["scripts"] = {"shoald": "shoal.__main__:daemon"}
        if sys.platform == "win32":
            metadata["scripts"]["shoal"] = "shoal.__main__:main"
