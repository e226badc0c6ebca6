"""Hatch hooks that give a build its version, pinned dependencies and dashboard."""

from __future__ import annotations

import runpy
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

_ROOT = Path(__file__).parents[1]
_metadata = runpy.run_path(str(_ROOT / "cli/provision/build_metadata.py"))
_dashboard = runpy.run_path(str(_ROOT / "packaging/dashboard_build.py"))


class MetadataHook(MetadataHookInterface):
    """Declares the version."""

    def update(self, metadata: dict[str, Any]) -> None:
        metadata["version"] = _metadata["find_build_version"](_ROOT)


class BuildHook(BuildHookInterface):
    """Adds the generated files and the pins. An editable install uses the checkout as it is."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._work_dir = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        if version == "editable":
            return
        work_dir = Path(self._work_dir.name)
        prefix = "shoal/" if self.target_name == "wheel" else ""

        version_module = work_dir / "version.py"
        version_module.write_bytes(_metadata["render_version_module"](_ROOT, self.metadata.version))
        build_data["force_include"][str(version_module)] = prefix + _metadata["VERSION_MODULE"]

        if dashboard := _dashboard["build_dashboard"](_ROOT, work_dir):
            build_data["force_include"][str(dashboard)] = f"{prefix}dashboard/dist"

        if self.target_name == "wheel":
            pins = _metadata["read_pinned_requirements"](_ROOT / "shoal")
            build_data["dependencies"] += [f"{pin}; sys_platform == 'linux'" for pin in pins]

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._work_dir.cleanup()
