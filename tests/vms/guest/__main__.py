import subprocess
import sys
import tempfile
from pathlib import Path

from tests.vms.guest.machine import build_image, run_machine

_PACKAGES = ("cli", "common", "examples/lab", "manager", "shoal", "tests/harness", "worker")


def main(arguments: list[str]) -> int:
    pytest = [sys.executable, "-m", "pytest", *arguments]

    # Compiling would take 20 times as long in the guest.
    subprocess.run([sys.executable, "-m", "compileall", "-q", *_PACKAGES], check=True)
    if status := subprocess.run([*pytest, "--collect-only", "--verbosity=-2"], check=False).returncode:
        return status

    with tempfile.TemporaryDirectory(prefix="shoal-guest-", dir="/var/tmp") as directory:
        return run_machine(build_image(Path(directory), pytest))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
