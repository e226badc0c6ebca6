"""Installs a release on one host. host.sh describes the directory layout. Every function is safe to repeat, and raises CliError."""

from __future__ import annotations

from contextlib import suppress

from cli.api.errors import CliError
from cli.provision.bundle import ReleaseBundle
from cli.provision.checks import PYTHON_ARCHIVE, needs_python_archive, python_packages
from cli.provision.facts import HostFacts
from cli.provision.progress import Report, wait_until
from cli.provision.remote import RemoteCommandError, RemoteHost, refresh_login_groups

RELEASES_DIR = "/opt/shoal/releases"
_PIP_RESOLUTION_ERROR = "No matching distribution"


def install_python(host: RemoteHost, facts: HostFacts, report: Report) -> None:
    if packages := python_packages(facts):
        host.run_step("install_packages", *packages, report=report)


def install_python_on_new_host(host: RemoteHost, facts: HostFacts, report: Report) -> None:
    """Install Python, and first add a third-party archive if the host needs it. The user must have agreed to that."""
    if needs_python_archive(facts):
        host.run_step("add_apt_archive", PYTHON_ARCHIVE, report=report)
    install_python(host, facts, report)


def stage_release(host: RemoteHost, bundle: ReleaseBundle, report: Report) -> None:
    """Install a release next to the active one, which keeps running."""
    report(f"uploading Shoal ({len(bundle.data) / 1e6:.0f} MB)")
    host.upload(bundle.data, f"{RELEASES_DIR}/{bundle.name}.zip")
    try:
        host.run_step("stage", bundle.name, *(["--no-index"] if bundle.has_dependencies else []), report=report)
    except RemoteCommandError as error:
        if _PIP_RESOLUTION_ERROR not in error.message:
            raise
        remedy = (
            "Add the missing wheel for this host's Python version and architecture to the --wheels directory."
            if bundle.has_dependencies
            else "The host needs a Python package index with a wheel of exactly this version for its Python: configure one in "
            "/etc/pip.conf, or pass --wheels."
        )
        raise CliError(f"{error.message}\n  {remedy}") from None


def add_requirement(host: RemoteHost, bundle: ReleaseBundle, requirement: str, report: Report) -> None:
    """Install optional packages into a staged release, from the same source as its other dependencies."""
    with suppress(RemoteCommandError):
        host.run_step("has_requirement", bundle.name, requirement, report=report)
        return

    pip_flags = []
    if bundle.has_dependencies:
        host.upload(bundle.data, f"{RELEASES_DIR}/{bundle.name}.zip")
        pip_flags.append("--no-index")
    host.run_step("add_requirement", bundle.name, requirement, *pip_flags, report=report)


def activate_release(host: RemoteHost, name: str, volume_pool: str, report: Report, *, is_development: bool) -> None:
    """Set the host up with a staged release, and restart shoald. If it keeps exiting, the error includes the end of its log."""
    flags = ["--dev"] if is_development else []
    host.run_step("activate", name, volume_pool, *flags, report=report)


def grant_socket_access(host: RemoteHost, facts: HostFacts, report: Report) -> None:
    """Let the login user use the daemon without sudo, as an `ssh://` address requires."""
    if not facts.can_use_socket:
        host.run_step("grant_access", host.user, report=report)
    if not host.is_root:
        refresh_login_groups(host.destination)  # also if an earlier run granted the access


def wait_for_daemon(host: RemoteHost, report: Report) -> None:
    """Wait until the daemon responds to the login user. On timeout, the error includes the end of its log."""
    try:
        wait_until(lambda: host.daemon.get("/info"), "shoald to respond", report)
    except CliError as error:
        raise CliError(error.message + describe_daemon_log(host)) from None


def describe_daemon_log(host: RemoteHost) -> str:
    """Return the end of the daemon's log as lines to append to an error, or "" if it is unavailable."""
    log = ""
    with suppress(CliError):
        log = "".join(f"\n    {line}" for line in host.run("daemon_log").splitlines())
    return log and f"\n  `journalctl -u shoald` ends with:{log}"


def store_private_file(host: RemoteHost, data: bytes, path: str) -> None:
    """Write a file durably, in a directory that only root can read."""
    directory = path.rpartition("/")[0]
    host.run("install", "-d", "-m", "700", directory)
    host.upload(data, path)
    host.run("sync", path, directory)
