"""The wheel works when installed in a new virtual environment, outside the checkout and without the development packages.

The packages are laid out differently in the wheel than in the checkout, which matters most to child processes. The single-node smoke
tests therefore run again here, against a node and a command line from the wheel.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

import pytest
from packaging.utils import canonicalize_name

from cli.provision.build_metadata import find_build_version, read_pinned_requirements
from examples.lab.host import REPO, Host
from examples.lab.hosts import Lab
from examples.lab.layout import Blueprint, Folder
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.smoke.test_single_node import *  # noqa: F403 - the `node` fixture below replaces that module's

OUTSIDE_CHECKOUT = ("env", "--chdir=/", "--unset=PYTHONPATH")
INSTALL_TIMEOUT = 900  # seconds


@pytest.fixture(scope="module")
def venv() -> Iterator[Path]:
    """Install the wheel below /var/tmp, which the lab's hosts share with the machine. The build finds no Node.js and no shell."""
    with tempfile.TemporaryDirectory(prefix="shoal-wheel-", dir="/var/tmp") as directory:
        path = Path(directory)
        path.chmod(0o755)
        (path / "tools").mkdir()
        (path / "tools/git").symlink_to(shutil.which("git"))
        pip = [sys.executable, "-m", "pip"]
        build = ["env", f"--chdir={REPO}", f"PATH={path}/tools", "PIP_CONSTRAINT=packaging/constraints.txt", *pip]
        run(*build, "wheel", "--quiet", "--no-deps", "--wheel-dir", directory, ".", timeout=INSTALL_TIMEOUT)
        [wheel] = path.glob("shoal-*.whl")
        run(sys.executable, "-m", "venv", "--without-pip", directory)
        run(*pip, "--python", f"{path}/bin/python", "install", "--quiet", str(wheel), timeout=INSTALL_TIMEOUT)
        yield path


@pytest.fixture(scope="module")
def node(venv: Path) -> Iterator[Host]:
    class WheelHost(Host):
        def launch(self, shoald: list[str]) -> None:
            command = self.command("setsid", "--fork", *OUTSIDE_CHECKOUT, f"{venv}/bin/python", *shoald[1:])
            with self.log.open("ab") as log:
                subprocess.run(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=True)

        def shoal(self, *arguments: str, stdin: str | None = None, timeout: float = 120) -> str:
            return run(*OUTSIDE_CHECKOUT, f"{venv}/bin/shoal", "-H", self.url, *arguments, stdin=stdin, timeout=timeout)

    class WheelLab(Lab):
        host_kind = WheelHost

    lab = WheelLab.up(Folder(Path(f"/dev/shm/shoal-lab-wheel-{os.getpid()}")), Blueprint(managers=1, workers=0))
    try:
        lab.load(busybox_archive())
        yield lab.managers[0]
    finally:
        lab.down()


def test_shoald_reports_its_version(venv: Path) -> None:
    assert run(*OUTSIDE_CHECKOUT, f"{venv}/bin/shoald", "--version").split()[-1] == find_build_version(REPO)


def test_dependencies_have_the_tested_versions(venv: Path) -> None:
    distributions = metadata.distributions(path=[str(path) for path in venv.glob("lib/python*/site-packages")])
    installed = {f"{canonicalize_name(d.name)}=={d.version}" for d in distributions if d.name != "shoal"}
    assert installed == set(read_pinned_requirements(REPO / "shoal"))


def find_installed_wheel(venv: Path) -> metadata.Distribution:
    [directory] = venv.glob("lib/python*/site-packages/shoal-*.dist-info")
    return metadata.Distribution.at(directory)


def test_commands_are_entry_points(venv: Path) -> None:
    """On Windows, installers create an executable only for an entry point."""
    assert find_installed_wheel(venv).entry_points.select(group="console_scripts").names == {"shoal", "shoald"}


def test_bundled_javascript_has_its_notices_and_declared_licenses(venv: Path) -> None:
    wheel = find_installed_wheel(venv)
    notices = wheel.locate_file("shoal/dashboard/dist/THIRD_PARTY_NOTICES.md").read_text()
    licenses = dict(re.findall(r"^## (\S+) - \S+ \((.+)\)$", notices, re.MULTILINE))
    dependencies = json.loads((REPO / "dashboard/package.json").read_text())["dependencies"]

    assert set(dependencies) <= set(licenses)
    assert notices.count("Permission is hereby granted") >= len(dependencies)
    assert set(licenses.values()) <= set(wheel.metadata["License-Expression"].split(" AND "))


def test_modules_are_imported_from_the_wheel(venv: Path) -> None:
    script = "import shoal.__main__, worker; print(worker.__file__)"
    assert Path(run(*OUTSIDE_CHECKOUT, f"{venv}/bin/python", "-c", script).strip()).is_relative_to(venv)


def test_dashboard_serves_the_packaged_page(venv: Path, node: Host) -> None:
    command = [*OUTSIDE_CHECKOUT, f"{venv}/bin/shoal", "-H", node.url, "dashboard", "--no-browser"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as dashboard:
        try:
            url = next(line.strip() for line in dashboard.stdout if "http://" in line)
            with urllib.request.urlopen(url, timeout=60) as response:
                assert b'src="./assets/index-' in response.read()
        finally:
            dashboard.terminate()
