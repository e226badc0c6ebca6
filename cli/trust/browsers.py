"""Manages browser trust stores with `certutil`. These are NSS databases: one for Chromium-based browsers, and one per Firefox profile."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from cli.trust.stores import (
    ADDED,
    ALREADY_PRESENT,
    CERT_NAME_PREFIX,
    NOT_PRESENT,
    REMOVED,
    TrustStoreResult,
    certificate_name,
)

CHROMIUM, FIREFOX = "Chromium, Chrome", "Firefox"
CERTUTIL_MISSING_MESSAGE = (
    "certutil not found: install libnss3-tools (Debian, Ubuntu), nss-tools (Fedora, RHEL, Alpine), nss (Arch) or "
    "mozilla-nss-tools (SUSE)"
)
_CHROMIUM_DEFAULT_DB = ".pki/nssdb"  # all Chromium versions use it if it exists
_NSS_DB_GLOBS = {  # relative to HOME; Flatpak's Chromium has none
    CHROMIUM: (
        _CHROMIUM_DEFAULT_DB,
        ".local/share/pki/nssdb",
        "snap/*/current/.pki/nssdb",
        "snap/*/current/.local/share/pki/nssdb",
    ),
    FIREFOX: (
        ".mozilla/firefox/*",
        ".config/mozilla/firefox/*",
        "snap/firefox/common/.mozilla/firefox/*",
        ".var/app/org.mozilla.firefox/.mozilla/firefox/*",
        ".var/app/org.mozilla.firefox/config/mozilla/firefox/*",
    ),
}
_CHROMIUM_EXECUTABLES = (
    "chromium",
    "chromium-browser",
    "google-chrome",
    "google-chrome-stable",
    "brave-browser",
    "microsoft-edge",
)
_CERT_DB_FILE = "cert9.db"
_COMMAND_TIMEOUT = 30  # seconds


class BrowserProfileOwner(NamedTuple):
    """Identifies the user whose browsers are configured. `ids` is the (UID, GID) to run as, or None for the current user."""

    home: Path
    ids: tuple[int, int] | None = None


def find_browser_owner() -> BrowserProfileOwner:
    """Return the browsers' owner. Under sudo, use the invoking user: root-owned files would break the NSS databases."""
    if sys.platform != "win32" and os.geteuid() == 0 and int(os.environ.get("SUDO_UID") or 0):
        import pwd

        user = pwd.getpwuid(int(os.environ["SUDO_UID"]))
        return BrowserProfileOwner(Path(user.pw_dir), (user.pw_uid, user.pw_gid))
    return BrowserProfileOwner(Path.home())


def find_browser_trust_stores(owner: BrowserProfileOwner) -> Iterator[BrowserTrustStore]:
    """Yield every existing NSS database, and the one that an installed Chromium would create on its first start."""
    stores = [
        BrowserTrustStore(name, directory, owner)
        for name, patterns in _NSS_DB_GLOBS.items()
        for pattern in patterns
        for directory in sorted(owner.home.glob(pattern))
        if (directory / _CERT_DB_FILE).exists()
    ]
    if not any(browser.name == CHROMIUM for browser in stores) and any(map(shutil.which, _CHROMIUM_EXECUTABLES)):
        yield BrowserTrustStore(CHROMIUM, owner.home / _CHROMIUM_DEFAULT_DB, owner)
    yield from stores


class BrowserTrustStore:
    def __init__(self, name: str, directory: Path, owner: BrowserProfileOwner) -> None:
        self.name, self._directory, self._owner = name, directory, owner

    def add(self, pem: str) -> TrustStoreResult:
        name = certificate_name(pem)
        try:
            if not (self._directory / _CERT_DB_FILE).exists():
                self._certutil("-N", "--empty-password")
            installed = name in self._installed_names()
            self._certutil("-A", "-a", "-n", name, "-t", "C,,", stdin=pem)  # also restores revoked trust
        except _CommandError as error:
            return self._result(error=str(error))
        return self._result(ALREADY_PRESENT if installed else ADDED)

    def remove(self) -> TrustStoreResult:
        try:
            names = self._installed_names() if (self._directory / _CERT_DB_FILE).exists() else []
            for name in names:
                self._certutil("-D", "-n", name)
        except _CommandError as error:
            return self._result(error=str(error))
        return self._result(REMOVED if names else NOT_PRESENT)

    def _installed_names(self) -> list[str]:
        """Return the names of the certificates that Shoal added, from the first column of `certutil -L`."""
        return [line.split()[0] for line in self._certutil("-L").splitlines() if line.startswith(CERT_NAME_PREFIX)]

    def _certutil(self, *args: str, stdin: str = "") -> str:
        if not shutil.which("certutil"):
            raise _CommandError(CERTUTIL_MISSING_MESSAGE)
        if not self._directory.exists():
            self._run("mkdir", "-p", "-m", "700", str(self._directory))
        return self._run("certutil", *args, "-d", f"sql:{self._directory}", stdin=stdin)

    def _run(self, *args: str, stdin: str = "") -> str:
        """Run a command in a new session, without a terminal, so that certutil cannot block on a password prompt."""
        user, group = self._owner.ids or (None, None)
        try:
            result = subprocess.run(
                args,
                input=stdin,
                capture_output=True,
                text=True,
                errors="replace",
                check=False,
                timeout=_COMMAND_TIMEOUT,
                start_new_session=True,
                user=user,
                group=group,
                extra_groups=None if group is None else [group],
                cwd="/",
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise _CommandError(str(error)) from None
        if "SEC_ERROR_BAD_PASSWORD" in result.stderr:
            raise _CommandError(
                "the store is password-protected: import the output of `shoal web trust --print` in the browser's settings"
            )
        if result.returncode:
            raise _CommandError(result.stderr.strip().rpartition("\n")[2] or f"{args[0]} failed")
        return result.stdout

    def _result(self, status: str = "", error: str = "") -> TrustStoreResult:
        return TrustStoreResult(self.name, str(self._directory), status, error)


class _CommandError(Exception):
    """A command failed. The message is meant for the user."""
