"""Lab hosts that run a released version, for compatibility tests.

The release is extracted from the git history and runs in a separate virtual environment. That environment has the
dependencies of the development environment but not the checkout, so the daemon and every child that it starts through
`sys.executable` import the release. Hosts that run the current code use the fork server (`warm.py`) as usual.
"""

import atexit
import json
import os
import shutil
import subprocess
import sysconfig
import tempfile
import time
import venv
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from examples.lab import clock
from examples.lab.host import REPO, Host
from examples.lab.layout import Blueprint, Folder
from tests.harness.lab import ClusterLab

PREVIOUS_RELEASE = "ead2a403"  # 0.8.0
_PACKAGES = ("shoal", "manager", "worker", "common", "cli")
_SOURCE_LINK = "etc/shoal-source"  # in a host: the installed source tree
_START_LOG = "etc/shoal-starts"  # in a host: one JSON line for each interpreter that started
_CONMON_WRAPPER = "run/conmon"

# Each interpreter resolves the link once. After an upgrade, a running daemon keeps its modules and its new children are current.
_STARTUP_HOOK = f"""
import importlib.util, json, os, sys

source = os.path.realpath("/{_SOURCE_LINK}")
sys.path.insert(0, source)
if source.startswith(sys.prefix):
    sys.dont_write_bytecode = False  # compile the release only once
with open("/{_START_LOG}", "a") as log:
    log.write(json.dumps([" ".join(sys.orig_argv[1:]), importlib.util.find_spec("shoal").origin]) + "\\n")
"""


@cache
def install_release(commit: str) -> Path:
    """Return a virtual environment with the commit's source in `source/`. Skips the test if git does not have the commit."""
    git = ["git", "-c", f"safe.directory={REPO}", "-C", str(REPO)]  # the tests run as root, in a user's checkout
    if subprocess.run([*git, "cat-file", "-e", f"{commit}^{{commit}}"], capture_output=True, check=False).returncode:
        pytest.skip(
            f"commit {commit} is not in the git history: run `git fetch --unshallow` in a shallow clone, "
            "or use `git clone` instead of a source archive"
        )
    prefix = Path(tempfile.mkdtemp(prefix="shoal-release-", dir="/var/tmp")).resolve()  # hosts have their own /tmp
    atexit.register(shutil.rmtree, prefix, ignore_errors=True)
    prefix.chmod(0o755)
    venv.create(prefix, symlinks=True)
    (prefix / "source").mkdir()
    archive = subprocess.run([*git, "archive", commit, *_PACKAGES], capture_output=True, check=True).stdout
    subprocess.run(["tar", "-x", "-C", prefix / "source"], input=archive, check=True)
    [packages] = prefix.glob("lib/python*/site-packages")
    (packages / "select_shoal_source.py").write_text(_STARTUP_HOOK)
    # Python does not process the .pth files of a directory that is added this way, so the editable install stays out.
    (packages / "release.pth").write_text(f"{sysconfig.get_path('purelib')}\nimport select_shoal_source\n")
    return prefix


class VersionedHost(ClusterLab.host_kind):
    """A host that runs the current code, or a release after `install`."""

    release: Path | None = None

    def install(self, commit: str) -> None:
        """Use the release for the daemon and for the `shoal` command."""
        self.release = install_release(commit)
        self._link_source(self.release / "source")

    def install_current(self) -> None:
        """Replace the release with the current code, as a package upgrade does. The daemon is not restarted."""
        self.release = None
        self._link_source(REPO)

    def _link_source(self, source: Path) -> None:
        staged = self.root / f"{_SOURCE_LINK}.new"
        staged.symlink_to(source)
        staged.replace(self.root / _SOURCE_LINK)

    def launch(self, shoald: list[str]) -> None:
        if self.release is None:
            super().launch(shoald)
        else:
            Host.launch(self, [*self._release_python(), *shoald[1:]])

    def shoal(self, *arguments: str, stdin: str | None = None, timeout: float = 120) -> str:
        """Run the host's version of the command line. That of a release runs inside the host and sees the host's files."""
        if self.release is None:
            return super().shoal(*arguments, stdin=stdin, timeout=timeout)
        return self.run(*self._release_python(), "-m", "shoal", *arguments, stdin=stdin, timeout=timeout)

    def _release_python(self) -> list[str]:
        client_settings = ["DOCKER_CONFIG=/tmp/docker-config", "SHOAL_CONFIG=/tmp/shoal-config"]
        return ["env", "-u", "PYTHONPATH", "-u", "DOCKER_HOST", *client_settings, f"{self.release}/bin/python"]

    def imported_sources(self, command: str = "") -> set[Path]:
        """Return the source trees that were imported by interpreters whose arguments start with `command`."""
        starts = map(json.loads, (self.root / _START_LOG).read_text().splitlines())
        return {Path(origin).parents[1] for arguments, origin in starts if arguments.startswith(command)}

    def assert_runs_release(self) -> None:
        """Check that the daemon and all of its children, including those that have exited, imported the release."""
        assert self.release is not None
        source = self.release / "source"
        assert self.imported_sources("-m shoal daemon") == self.imported_sources() == {source}
        for process in self.group.direct_processes():
            arguments = process.cmdline()
            if not arguments or not Path(arguments[0]).name.startswith("python"):
                continue
            assert arguments[0] == f"{self.release}/bin/python", arguments
            if "-S" in arguments:  # skips the startup hook
                assert f"PYTHONPATH={source}" in Path(f"/proc/{process.pid}/environ").read_text().split("\0")


class VersionedLab(ClusterLab):
    """A lab whose hosts can run different versions."""

    host_kind = VersionedHost


@contextmanager
def booted_lab(**blueprint: Any) -> Iterator[VersionedLab]:
    """Boot the hosts of a `Blueprint` without daemons, so that the caller can install a release or stored data first."""
    folder = Folder(Path("/dev/shm") / f"shoal-lab-{os.urandom(3).hex()}")
    lab = VersionedLab.up(folder, Blueprint(**blueprint), start=False)
    try:
        yield lab
    finally:
        lab.down()


@contextmanager
def lab_at_time(unix_time: int, flags: Sequence[str] = (), **blueprint: Any) -> Iterator[VersionedLab]:
    """Like `booted_lab`, with the hosts' clocks starting at `unix_time`, so that stored data has the same age on any date."""
    with booted_lab(clocks=True, flags=[*flags, "--conmon", f"/{_CONMON_WRAPPER}"], **blueprint) as lab:
        offset = unix_time - int(time.time())
        for host in lab.hosts:
            host.set_clock(offset)
            # conmon does not inherit the daemon's environment, and the daemon omits log lines that are dated in its future.
            (host.root / _CONMON_WRAPPER).write_text(f'#!/bin/sh\nLD_PRELOAD=/{clock.LIBRARY_PATH} exec conmon "$@"\n')
            (host.root / _CONMON_WRAPPER).chmod(0o755)
        yield lab
