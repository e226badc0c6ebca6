"""Finds programs that Debian does not package. `python -m tests.harness.conda PROGRAM PACKAGE` prints the path of one."""

import shutil
import subprocess
import sys

from tests.harness.daemon import REPO


def find_or_install_program(program: str, package: str) -> str:
    """Return the program's path. If it is not on the PATH, install `package` from conda-forge into .venv."""
    prefix = REPO / ".venv" / package
    if found := shutil.which(program) or shutil.which(program, path=prefix / "bin"):
        return found
    assert shutil.which("micromamba"), f"this test needs {package}: put `{program}` or `micromamba` on the PATH"
    command = ["micromamba", "create", "-y", "-q", "-p", str(prefix), "-c", "conda-forge", package]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return str(prefix / "bin" / program)


if __name__ == "__main__":
    sys.stdout.write(find_or_install_program(*sys.argv[1:]))
