"""Finds programs that Debian does not package. `python -m tests.harness.conda PROGRAM PACKAGE` prints the path of one."""

import shutil
import subprocess
import sys
from pathlib import Path

from tests.harness.daemon import REPO


def find_or_install_program(program: str, package: str) -> str:
    """Return the program's path. If it is not on the PATH, install `package` from conda-forge into .venv."""
    return shutil.which(program) or str(install_package(package) / "bin" / program)


def install_package(package: str) -> Path:
    """Install NAME or NAME=VERSION from conda-forge into .venv, unless it is there. Return its prefix."""
    venv = (REPO / ".venv").resolve()  # installed programs refer to their files by the real path
    prefix = venv / package.replace("=", "-")
    if not (prefix / "bin").exists():
        assert shutil.which("micromamba"), f"this test needs {package}: put `micromamba` on the PATH"
        command = ["micromamba", "create", "-y", "-q", "-p", str(prefix), "-c", "conda-forge", package]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return prefix


if __name__ == "__main__":
    sys.stdout.write(find_or_install_program(*sys.argv[1:]))
