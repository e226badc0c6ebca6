"""Manages the system trust store, which curl, git and most other tools use.

Certificates are placed in a directory for local CAs, and a command then rebuilds the bundle. The directories come from
update-ca-certificates(8) for Debian, Alpine and SUSE, and from update-ca-trust(8) for Fedora and Arch.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from cli.trust.stores import (
    ADDED,
    ALREADY_PRESENT,
    CERT_NAME_PREFIX,
    NOT_PRESENT,
    REMOVED,
    TrustStoreResult,
    certificate_name,
)

STORE_NAME = "system"
_STORE_LAYOUTS = (  # (directory, file extension, update command)
    ("etc/pki/ca-trust/source/anchors", ".pem", "update-ca-trust"),  # Fedora, RHEL
    ("etc/pki/trust/anchors", ".pem", "update-ca-certificates"),  # SUSE
    ("etc/ca-certificates/trust-source/anchors", ".crt", "update-ca-trust"),  # Arch
    ("usr/local/share/ca-certificates", ".crt", "update-ca-certificates"),  # Debian, Ubuntu, Alpine
)
_COMMAND_TIMEOUT = 120  # seconds


def find_system_trust_store(root: Path = Path("/")) -> SystemTrustStore | None:
    """Return the system trust store, or None if no known layout is installed."""
    path = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"  # non-root users often lack these two
    for directory, extension, name in _STORE_LAYOUTS:
        if (root / directory).is_dir() and (command := shutil.which(name, path=path)):
            return SystemTrustStore(root / directory, extension, command)
    return None


class SystemTrustStore:
    def __init__(self, directory: Path, extension: str, command: str) -> None:
        self._directory, self._extension, self._command = directory, extension, command

    def add(self, pem: str) -> TrustStoreResult:
        file = self._directory / f"{certificate_name(pem)}{self._extension}"
        return (
            self._result(ALREADY_PRESENT)
            if file.exists()
            else self._apply_change(ADDED, lambda: _write_certificate(file, pem))
        )

    def remove(self) -> TrustStoreResult:
        files = [*self._directory.glob(f"{CERT_NAME_PREFIX}*")]
        # Without --fresh, stale symlinks remain in /etc/ssl/certs.
        fresh = ["--fresh"] if self._command.endswith("certificates") else []
        return self._apply_change(REMOVED, lambda: _remove_files(files), *fresh) if files else self._result(NOT_PRESENT)

    def _apply_change(self, status: str, change: Callable[[], None], *flags: str) -> TrustStoreResult:
        if not os.access(self._directory, os.W_OK):
            return self._result(error="root privileges are required: run this command again with sudo")
        try:
            change()
            command = [self._command, *flags]
            subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=True, timeout=_COMMAND_TIMEOUT)
        except subprocess.CalledProcessError as error:
            reason = error.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            return self._result(error=f"{self._command} failed: {reason or f'exit code {error.returncode}'}")
        except (OSError, subprocess.TimeoutExpired) as error:
            return self._result(error=str(error))
        return self._result(status)

    def _result(self, status: str = "", error: str = "") -> TrustStoreResult:
        return TrustStoreResult(STORE_NAME, str(self._directory), status, error)


def _write_certificate(file: Path, pem: str) -> None:
    file.write_text(pem)
    file.chmod(0o644)  # must be world-readable, regardless of root's umask


def _remove_files(files: list[Path]) -> None:
    for file in files:
        file.unlink()
