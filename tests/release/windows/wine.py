"""Installs this checkout with pip into conda-forge's Windows Python under Wine, and runs its shoal.exe on the lab's laptop."""

import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from packaging.requirements import Requirement

from examples.lab.host import REPO
from examples.lab.processes import load_factor
from tests.harness.servers import Laptop

_CACHE = REPO / ".venv/windows"
_PYTHON_DIR = _CACHE / "python"
_WHEELS = _CACHE / "wheels"
_PYTHON_VERSION = "3.11"  # later versions call WMI functions that Wine 8 lacks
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
        # This starts Wine's background processes, which would otherwise hold a later command's pipes open.
        boot = self._on_laptop(["sh", "-ec", "wineserver --persistent; wine winecfg -v win10"])
        subprocess.run(boot, stdin=subprocess.DEVNULL, timeout=_COMMAND_TIMEOUT, check=True)
        _link_random_library()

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

    def run_python(self, script: Path) -> bytes:
        return self._run(["wine", str(_PYTHON_DIR / "python.exe"), windows_path(script)])

    def _on_laptop(self, command: list[str]) -> list[str]:
        settings = [f"{name}={value}" for name, value in self._environment.items()]
        # Wine looks its processes up in /proc, which must therefore match the lab's PID namespace.
        return self._laptop.command("unshare", "--mount-proc", "env", f"--chdir={self.project}", *settings, *command)

    def _run(self, command: list[str], stdin: bytes = b"") -> bytes:
        timeout = _COMMAND_TIMEOUT * load_factor()
        result = subprocess.run(
            self._on_laptop(command), input=stdin, capture_output=True, timeout=timeout, check=False
        )
        assert result.returncode == 0, (result.stdout[-4000:] + result.stderr).decode(errors="replace")
        return result.stdout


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


def _link_random_library() -> None:
    """Provide ProcessPrng, which `cryptography` imports and Wine 8 lacks, as an alias of RtlGenRandom."""
    library = _CACHE / "prefix/drive_c/windows/system32/bcryptprimitives.dll"
    if not library.exists():
        exports = _CACHE / "exports.def"
        exports.write_text("EXPORTS\nProcessPrng = advapi32.SystemFunction036\n")
        subprocess.run(["ld", "-m", "i386pep", "--shared", "--entry=0", "-o", library, exports], check=True)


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
