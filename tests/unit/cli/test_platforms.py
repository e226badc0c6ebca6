"""Tests the client on simulated macOS and Windows. tests/integration/cli/test_ssh.py runs it against a daemon."""

import ntpath
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from cli.copy import paths
from cli.copy.paths import CopyDestination, CopyPath, PathExistence
from common.fs import local_files

REPOSITORY = Path(__file__).parents[3]
IMPORT_EVERY_MODULE = """
import importlib, pkgutil, cli
for module in pkgutil.walk_packages(cli.__path__, "cli."):
    importlib.import_module(module.name)
"""
on_both_platforms = pytest.mark.parametrize("platform", ["darwin", "win32"])


def run_python(platform: str, code: str, home: Path) -> subprocess.CompletedProcess[str]:
    preamble = f"from tests.harness.foreign_client import simulate_platform; simulate_platform({platform!r})\n"
    environment = {"PATH": os.environ["PATH"], "HOME": str(home)}
    command = [sys.executable, "-c", preamble + code]
    return subprocess.run(command, cwd=REPOSITORY, env=environment, capture_output=True, text=True, check=False)


@on_both_platforms
def test_every_client_module_can_be_imported(platform: str, tmp_path: Path) -> None:
    result = run_python(platform, IMPORT_EVERY_MODULE, tmp_path)
    assert result.returncode == 0, result.stderr


@on_both_platforms
@pytest.mark.parametrize("call", ["main()", "sys.exit(daemon())"])
def test_missing_local_daemon_is_explained(platform: str, call: str, tmp_path: Path) -> None:
    arguments = ["shoal", "-H", f"unix://{tmp_path}/missing.sock", "ps"]
    code = f"import sys; from shoal.__main__ import main, daemon; sys.argv = {arguments}; {call}"
    result = run_python(platform, code, tmp_path)
    assert result.returncode == 1
    assert "Lima VM or" in result.stderr


@on_both_platforms
def test_signals_for_containers_are_those_of_linux(platform: str, tmp_path: Path) -> None:
    code = "from common.notation.signals import parse_catchable_signal as parse; print(parse('hup'), parse('pwr'))"
    assert run_python(platform, code, tmp_path).stdout == "SIGHUP SIGPWR\n"


def test_cp_accepts_windows_paths(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (paths, local_files):
        monkeypatch.setattr(module, "os", SimpleNamespace(path=ntpath, sep="\\"))
    source = paths.parse_copy_path(r"C:\site\index.html")
    assert source == CopyPath("", "C:/site/index.html")
    assert paths.parse_copy_path("web:/srv/www") == CopyPath("web", "/srv/www")
    directory = PathExistence(exists=True, is_dir=True)
    destination = paths.resolve_copy_destination(source.path, False, "/srv/www/", directory)
    assert destination == CopyDestination("/srv/www", "index.html")
