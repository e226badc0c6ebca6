"""Runs `shoal cluster upgrade`, and provides releases for it: newer ones for the laptop, and the previous one for the servers."""

import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from cli.provision.build_metadata import VERSION_MODULE, find_build_version, render_version_module
from common.web.dashboard import DIST_DIR
from examples.lab.host import REPO
from examples.lab.processes import run
from tests.harness.release import PREVIOUS_RELEASE
from tests.harness.servers import Laptop

_PACKAGES = ("shoal", "manager", "worker", "common", "cli")
# Creates what `pipx install` does with PIPX_HOME=/opt/pipx and PIPX_BIN_DIR=/usr/local/bin, and runs setup. $1 is the wheel.
MANUAL_INSTALL_SCRIPT = """
python3 -m venv /opt/pipx/venvs/shoal
/opt/pipx/venvs/shoal/bin/pip install --quiet "$1"
ln -s /opt/pipx/venvs/shoal/bin/shoal /opt/pipx/venvs/shoal/bin/shoald /usr/local/bin
shoald setup --yes
"""


def write_newer_client(laptop: Laptop, *, broken_on: str = "", version: str = "") -> list[str]:
    """Return the command that runs a client whose code differs from all others. Its daemon crashes on the host `broken_on`."""
    source = laptop.directory.with_name(f"client-{os.urandom(4).hex()}")
    for package in _PACKAGES:
        shutil.copytree(REPO / package, source / package)
    shutil.copy(REPO / "pyproject.toml", source)
    if DIST_DIR.exists():
        shutil.copytree(DIST_DIR, source / "dashboard/dist")
    (source / VERSION_MODULE).write_bytes(render_version_module(REPO, version or find_build_version(REPO)))
    with (source / "shoal/daemon.py").open("a") as module:
        condition = (
            f"os.uname().nodename == {broken_on!r} and '--check' not in sys.argv and '--version' not in sys.argv"
        )
        module.write(f"\nimport os, sys  # {source.name}\nif {condition}:\n    sys.exit('this release is broken')\n")
    return laptop.command(f"PYTHONPATH={source}", sys.executable, "-m", "shoal")


def run_upgrade(client: Sequence[str], *arguments: str, kill_at: str = "") -> tuple[int, str]:
    """Return the exit code and the output. Kill the client and its ssh processes as soon as a line matches `kill_at`."""
    command = [*client, "cluster", "upgrade", *arguments]
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, process_group=0
    ) as process:
        output = ""
        for line in process.stdout:
            print(line, end="", flush=True)  # noqa: T201
            output += line
            if kill_at and re.search(kill_at, line):
                os.killpg(process.pid, signal.SIGKILL)
                break
    assert not kill_at or process.returncode == -signal.SIGKILL
    return process.returncode, output


def build_previous_wheel(directory: Path) -> Path:
    source = directory / "source"
    extract_release(PREVIOUS_RELEASE, source)
    pip = ["env", "--unset=SSL_CERT_FILE", "SHOAL_SKIP_DASHBOARD=1", sys.executable, "-m", "pip"]
    run(*pip, "wheel", "--quiet", "--no-deps", "--wheel-dir", str(directory), str(source), timeout=600)
    return next(directory.glob("shoal-*.whl"))


def write_previous_client(laptop: Laptop) -> list[str]:
    """Return the command that runs the client of the previous release."""
    source = laptop.directory.with_name(f"client-{PREVIOUS_RELEASE}")
    extract_release(PREVIOUS_RELEASE, source)
    return laptop.command(f"PYTHONPATH={source}", sys.executable, "-m", "shoal")


def extract_release(commit: str, source: Path) -> None:
    source.mkdir()
    git = ["git", "-c", f"safe.directory={REPO}", "-C", str(REPO)]
    paths = [*_PACKAGES, "packaging", "pyproject.toml", "README.md", "LICENSE"]
    archive = subprocess.run([*git, "archive", commit, *paths], capture_output=True, check=True).stdout
    subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
