"""Tests builds for a platform whose programs the node cannot run."""

import shutil
from pathlib import Path

from tests.harness.daemon import Daemon

_ELF_MACHINE_OFFSET = 18
_UNASSIGNED_MACHINE = b"\xfe\x7f"  # no installed emulator claims it


def test_only_a_step_that_runs_a_foreign_program_needs_another_manager(shoald: Daemon, tmp_path: Path) -> None:
    program = Path(shutil.copy(shutil.which("busybox"), tmp_path / "sh"))
    with program.open("r+b") as file:
        file.seek(_ELF_MACHINE_OFFSET)
        file.write(_UNASSIGNED_MACHINE)
    compose = tmp_path / "compose.yaml"
    compose.write_text("name: foreign\nservices: {web: {build: {context: ., platforms: [linux/s390x]}}}")

    (tmp_path / "Dockerfile").write_text("FROM scratch\nCOPY sh /bin/\n")
    copied = shoald.shoal("compose", "-f", str(compose), "build")
    assert copied.returncode == 0, copied.stderr
    assert "build.platforms is linux/s390x, which no eligible node has" in copied.stderr

    (tmp_path / "Dockerfile").write_text("FROM scratch\nCOPY sh /bin/\nRUN true\n")
    failed = shoald.shoal("up", "-d", "-f", str(compose))
    assert failed.returncode == 17
    assert "cannot run the build's steps for linux/s390x, and nothing was deployed" in failed.stderr
