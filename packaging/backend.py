"""The build backend: Hatchling, plus Node.js for the builds that compile the dashboard. Editable installs do not download it.

The optional `prepare_metadata_for_build_wheel` is omitted, because its result would lack the pins that hooks.py adds.
"""

from __future__ import annotations

import runpy
from pathlib import Path
from typing import Any

from hatchling.build import build_editable, build_sdist, build_wheel

__all__ = ["build_editable", "build_sdist", "build_wheel"]

_dashboard = runpy.run_path(str(Path(__file__).with_name("dashboard_build.py")))


def get_requires_for_build_wheel(config_settings: dict[str, Any] | None = None) -> list[str]:
    return _dashboard["list_build_requirements"](Path.cwd())


get_requires_for_build_sdist = get_requires_for_build_wheel
