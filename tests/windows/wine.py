"""Installs this checkout with pip into conda-forge's Windows Python under Wine, and runs its shoal.exe on the lab's laptop."""

import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from packaging.requirements import Requirement

from examples.lab.host import REPO
from examples.lab.processes import load_factor
from tests.harness.servers import Laptop

_CACHE = REPO / ".venv/windows"
_PYTHON_DIR = _CACHE / "python"
_WHEELS = _CACHE / "wheels"
_PYTHON_VERSION = "3.12"
_COMMAND_TIMEOUT = 600  # seconds
_TOOLS = ["colorama", "paramiko"]  # pip evaluates markers for Linux, so it would not download colorama
_MAKE_SSH_SCRIPT = (
    "import sysconfig; from pip._vendor.distlib.scripts import ScriptMaker; "
    "ScriptMaker(None, sysconfig.get_path('scripts')).make('ssh = windows_ssh:main')"
)


def windows_path(path: Path) -> str:
    return "Z:" + str(path).replace("/", "\\")


class WindowsLaptop:
    """Runs Windows programs in `project`, which is C:\\My Projects\\shop. They reach only the lab, and exit with it."""

    def __init__(self, laptop: Laptop) -> None:
        self._laptop = laptop
        self.project = _CACHE / "prefix/drive_c/My Projects/shop"
        self._environment = {
            "WINEPREFIX": _CACHE / "prefix",
            "WINEDEBUG": "-all",
            "WINEDLLOVERRIDES": "mscoree,mshtml,winemenubuilder.exe=",
            "WINEPATH": windows_path(_PYTHON_DIR / "Scripts"),
            "SHOAL_CONFIG": windows_path(laptop.directory / "windows"),
            "SHOAL_SKIP_DASHBOARD": "1",
            "LAB_KEY": windows_path(laptop.key),
            "LAB_HOST_KEY": windows_path(laptop.host_key),
            "PYTHONPATH": "",
        }

    def install(self) -> None:
        _download_python()
        _download_wheels()
        shutil.rmtree(self.project, ignore_errors=True)
        self.project.mkdir(parents=True)
        self._run(["wineserver", "--persistent"])
        self._run(["wine", "winecfg", "-v", "win10"])

        python = ["wine", str(_PYTHON_DIR / "python.exe")]
        options = ["--isolated", "--no-compile", "--no-index", f"--find-links={windows_path(_WHEELS)}"]
        self._run([*python, "-m", "pip", "install", *options, "paramiko", windows_path(REPO)])

        shutil.copy(Path(__file__).with_name("windows_ssh.py"), _PYTHON_DIR / "Lib/site-packages")
        self._run([*python, "-c", _MAKE_SSH_SCRIPT])

    def shoal_command(self, *arguments: str) -> list[str]:
        return self._on_laptop(["wine", "shoal.exe", *arguments])

    def shoal(self, *arguments: str, stdin: bytes = b"") -> bytes:
        """Run shoal.exe, which must succeed, and return its standard output."""
        return self._run(["wine", "shoal.exe", *arguments], stdin)

    def _on_laptop(self, command: list[str]) -> list[str]:
        settings = [f"{name}={value}" for name, value in self._environment.items()]
        # Wine looks its processes up in /proc, which must therefore match the lab's PID namespace.
        return self._laptop.command("unshare", "--mount-proc", "env", f"--chdir={self.project}", *settings, *command)

    def _run(self, command: list[str], stdin: bytes = b"") -> bytes:
        # Wine's background processes would hold pipes open.
        with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
            timeout = _COMMAND_TIMEOUT * load_factor()
            result = subprocess.run(
                self._on_laptop(command), input=stdin, stdout=output, stderr=errors, timeout=timeout, check=False
            )
            output.seek(0)
            errors.seek(0)
            assert result.returncode == 0, (output.read()[-4000:] + errors.read()).decode(errors="replace")
            return output.read()


def _download_python() -> None:
    if not (_PYTHON_DIR / "python.exe").exists():
        assert shutil.which("micromamba"), "this test needs `micromamba` on the PATH, to install a Windows Python"
        options = ["-y", "-q", "--always-copy", "--platform", "win-64", "-c", "conda-forge", "-p", str(_PYTHON_DIR)]
        subprocess.run(["micromamba", "create", *options, f"python={_PYTHON_VERSION}", "pip"], check=True)
    # micromamba puts pure Python packages where this machine's Python would look for them.
    if (unix_library := _PYTHON_DIR / "lib").exists():
        packages = unix_library / f"python{_PYTHON_VERSION}/site-packages"
        shutil.copytree(packages, _PYTHON_DIR / "Lib/site-packages", dirs_exist_ok=True)
        shutil.rmtree(unix_library)


def _download_wheels() -> None:
    project = tomllib.loads((REPO / "pyproject.toml").read_text())
    requirements = [
        f"{requirement.name}{requirement.specifier}"
        for requirement in map(Requirement, [*project["project"]["dependencies"], *project["build-system"]["requires"]])
        if not requirement.marker or requirement.marker.evaluate({"sys_platform": "win32"})
    ]
    target = ["--only-binary=:all:", "--platform=win_amd64", f"--python-version={_PYTHON_VERSION}"]
    options = ["--quiet", f"--constraint={REPO}/packaging/constraints.txt", f"--dest={_WHEELS}"]
    subprocess.run([sys.executable, "-m", "pip", "download", *target, *options, *requirements, *_TOOLS], check=True)
