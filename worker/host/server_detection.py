"""Distinguishes servers from machines on which a browser can open `localhost`."""

from __future__ import annotations

from pathlib import Path

_LAPTOP_VM_PATHS = ("mnt/lima-cidata", "run/WSL")  # Lima and WSL forward the laptop's localhost
_DESKTOP_PATHS = ("usr/share/xsessions", "usr/share/wayland-sessions", "etc/systemd/system/display-manager.service")
_SSH_RELEASES_PATH = "opt/shoal/releases"  # created by cli/provision/host.sh
_SYSTEMD_PATH = "run/systemd/system"  # a development container lacks it


def is_server(host: Path = Path("/")) -> bool:
    if _has_any(host, *_LAPTOP_VM_PATHS):
        return False
    if _has_any(host, _SSH_RELEASES_PATH):
        return True
    return _has_any(host, _SYSTEMD_PATH) and not _has_any(host, *_DESKTOP_PATHS)


def _has_any(host: Path, *paths: str) -> bool:
    return any((host / path).exists() for path in paths)
