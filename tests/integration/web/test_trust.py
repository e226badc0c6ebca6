"""Tests `shoal web trust` with the real certutil and update-ca-certificates against temporary trust stores."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from cli.trust.browsers import BrowserProfileOwner, find_browser_trust_stores
from cli.trust.stores import ADDED, ALREADY_PRESENT, CERT_NAME_PREFIX, NOT_PRESENT, REMOVED, certificate_name
from cli.trust.system import find_system_trust_store
from tests.harness.root_certificates import make_root_ca
from tests.unit.cli.fake import FakeDaemon, fake_daemon

NOBODY_UID = 65534
NSS_DATABASE_PATHS = (
    ".pki/nssdb",
    ".local/share/pki/nssdb",
    "snap/chromium/12/.pki/nssdb",
    ".mozilla/firefox/a.default",
)
SYSTEM_TRUST_DIRS = {
    "own": "/usr/local/share/ca-certificates",
    "gathered": "/etc/ssl/certs",
    "hooks": "/etc/ca-certificates/update.d",
}


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[FakeDaemon]:
    with fake_daemon(tmp_path, {}) as fake:
        yield fake


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """Create a home directory with an NSS database in each browser location, plus stand-ins for the system trust directories."""
    for path in NSS_DATABASE_PATHS:
        create_nss_database(tmp_path / path, "--empty-password")
    (tmp_path / "snap/chromium/current").symlink_to("12")
    for name in SYSTEM_TRUST_DIRS:
        (tmp_path / name).mkdir()
    return tmp_path


def create_nss_database(directory: Path, *password: str) -> None:
    directory.mkdir(parents=True)
    certutil(directory, "-N", *password)


def certutil(directory: Path, *args: str) -> str:
    command = ["certutil", *args, "-d", f"sql:{directory}"]
    return subprocess.run(command, check=True, stdin=subprocess.DEVNULL, capture_output=True, text=True).stdout


def trusted_shoal_certificates(directory: Path) -> list[str]:
    return [" ".join(line.split()) for line in certutil(directory, "-L").splitlines() if "shoal" in line]


def serve_ca_certificate(daemon: FakeDaemon, pem: str) -> str:
    head = f"HTTP/1.1 200 OK\r\nContent-Type: application/x-pem-file\r\nContent-Length: {len(pem)}\r\n\r\n"
    daemon.responses["GET /shoal/v1/web/authority"] = (head + pem).encode()
    return pem


def run_web_trust(daemon: FakeDaemon, home: Path, *args: str) -> tuple[int, list[str]]:
    """Run `shoal web trust` in a private mount namespace, and return the exit code and each store's status."""
    mounts = "; ".join(f"mount --bind {home / name} {path}" for name, path in SYSTEM_TRUST_DIRS.items())
    shell = f'{mounts}; mount --bind /dev/null /etc/ca-certificates.conf; exec "$@"'
    command = [sys.executable, "-m", "shoal", "-H", daemon.url, "web", "trust", "--json", *args]
    environment = {name: value for name, value in os.environ.items() if name != "SUDO_UID"} | {"HOME": str(home)}
    result = subprocess.run(
        ["unshare", "--mount", "sh", "-ec", shell, "sh", *command], env=environment, capture_output=True, text=True
    )
    assert not result.stderr, result.stderr
    return result.returncode, [json.loads(line)["Status"] for line in result.stdout.splitlines()]


def test_ca_is_added_to_and_removed_from_all_trust_stores(daemon: FakeDaemon, home: Path) -> None:
    stores = len(NSS_DATABASE_PATHS) + 1
    other = make_root_ca(name="somebody else's").certificate
    (home / "own/company.crt").write_text(other)
    first = serve_ca_certificate(daemon, make_root_ca(name="first").certificate)
    assert run_web_trust(daemon, home) == (0, [ADDED] * stores)
    assert run_web_trust(daemon, home) == (0, [ALREADY_PRESENT] * stores)
    assert first.strip() in (home / "gathered/ca-certificates.crt").read_text()
    second = serve_ca_certificate(daemon, make_root_ca(name="second").certificate)
    assert run_web_trust(daemon, home) == (0, [ADDED] * stores)
    for path in NSS_DATABASE_PATHS:
        assert sorted(trusted_shoal_certificates(home / path)) == sorted(
            f"{certificate_name(pem)} C,," for pem in (first, second)
        )
    assert run_web_trust(daemon, home, "--remove") == (0, [REMOVED] * stores)
    assert run_web_trust(daemon, home, "--remove") == (0, [NOT_PRESENT] * stores)
    assert not any(trusted_shoal_certificates(home / path) for path in NSS_DATABASE_PATHS)
    assert (home / "gathered/ca-certificates.crt").read_text() == other
    assert not [*(home / "gathered").glob(f"{CERT_NAME_PREFIX}*")]


def test_password_protected_store_reports_manual_steps(daemon: FakeDaemon, home: Path) -> None:
    (home / "password").write_text("secret\n")
    create_nss_database(home / ".mozilla/firefox/b.locked", "-f", str(home / "password"))
    serve_ca_certificate(daemon, make_root_ca().certificate)
    code, statuses = run_web_trust(daemon, home)
    assert (code, statuses[:-1]) == (1, [ADDED] * (len(NSS_DATABASE_PATHS) + 1))
    assert statuses[-1].startswith("the store is password-protected: import the output of `shoal web trust --print`")


@pytest.fixture
def public_dir() -> Iterator[Path]:
    """Provide a directory that other users can access, since pytest's directories are private to root."""
    with TemporaryDirectory(prefix="shoal-", dir="/dev/shm") as directory:
        os.chmod(directory, 0o755)
        yield Path(directory)


def test_nss_databases_stay_owned_by_user_under_sudo(public_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bin_dir, home = public_dir / "programs", public_dir / "home"
    for directory in (bin_dir, home):
        directory.mkdir()
    (bin_dir / "chromium").write_text("#!/bin/sh\n")
    (bin_dir / "chromium").chmod(0o755)
    os.chown(home, NOBODY_UID, NOBODY_UID)
    path = os.environ["PATH"]
    monkeypatch.setenv("PATH", str(bin_dir))
    (chromium,) = find_browser_trust_stores(BrowserProfileOwner(home, (NOBODY_UID, NOBODY_UID)))
    assert chromium.add(make_root_ca().certificate).error.startswith("certutil not found: install libnss3-tools")
    assert not [*home.iterdir()]
    monkeypatch.setenv("PATH", path)
    assert chromium.add(make_root_ca().certificate).status == ADDED
    created = list(home.rglob("*"))
    assert len(created) > 3
    assert {path.stat().st_uid for path in created} == {NOBODY_UID}


@pytest.mark.parametrize(
    ("directory", "command", "suffix"),
    [
        ("etc/pki/ca-trust/source/anchors", "update-ca-trust", ".pem"),
        ("etc/pki/trust/anchors", "update-ca-certificates", ".pem"),
        ("etc/ca-certificates/trust-source/anchors", "update-ca-trust", ".crt"),
    ],
)
def test_system_trust_store_on_other_distributions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, directory: str, command: str, suffix: str
) -> None:
    """Follows each distribution's documented procedure: write to its anchor directory, then run its update command."""
    path, script, pem = tmp_path / directory, tmp_path / command, make_root_ca().certificate
    path.mkdir(parents=True)
    script.write_text(f"#!/bin/sh\nls {path} >{tmp_path}/seen\n")
    script.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    store = find_system_trust_store(tmp_path)
    assert store
    assert store.add(pem).status == ADDED
    assert (tmp_path / "seen").read_text() == f"{certificate_name(pem)}{suffix}\n"
    assert store.remove().status == REMOVED
    assert (tmp_path / "seen").read_text() == ""
    script.write_text("#!/bin/sh\necho first >&2; echo no space left >&2; exit 3\n")
    assert store.add(pem).error == f"{script} failed: no space left"
