"""Hatch build hook that adds the dashboard to the wheel and the sdist, building it first if Node.js is available.

Without Node.js or an existing build, the dashboard is omitted. An sdist contains the built files, so installing from
one does not require Node.js. Editable installs use dashboard/dist, which `make dashboard` creates.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PLACES = {"wheel": "shoal/dashboard/dist", "sdist": "dashboard/dist"}


class Page(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":
            return
        root = Path(self.root)
        is_archive = (root / "PKG-INFO").exists()
        if shutil.which("npm") and not is_archive and subprocess.run([root / "packaging/dashboard"]).returncode:
            self.app.display_warning("The dashboard's page could not be built: `shoal dashboard` says how to get it")
        built = root / "dashboard/dist"
        if (built / "index.html").exists():
            build_data["force_include"][str(built)] = PLACES[self.target_name]
