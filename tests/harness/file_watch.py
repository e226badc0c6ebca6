"""Runs `shoal up --watch` and similar commands in a project directory."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryFile

from tests.harness.daemon import REPO
from tests.harness.wait import until


def write_project_file(directory: Path, name: str, text: str) -> None:
    (directory / name).parent.mkdir(parents=True, exist_ok=True)
    (directory / name).write_text(text)


@contextmanager
def running_watch(url: str, directory: Path, *args: str, is_killed: bool = False) -> Iterator[Callable[[], str]]:
    """Run the command, wait until it is watching files, and yield a function that returns its output so far.

    On exit, send SIGINT and assert that it stops cleanly, or send SIGKILL if `is_killed`.
    """
    with TemporaryFile("w+") as output:

        def read_output() -> str:
            return os.pread(output.fileno(), 1 << 20, 0).decode()

        process = subprocess.Popen(
            [sys.executable, "-m", "shoal", "-H", url, *args], stdout=output, stderr=output, cwd=directory,
            env={**os.environ, "PYTHONPATH": str(REPO)},
        )  # fmt: skip
        try:
            until(
                lambda: "Watching files for" in read_output() or process.poll() is not None,
                "the command is watching files",
            )
            assert process.poll() is None, read_output()
            yield read_output
            if is_killed:
                return
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 130, read_output()
            assert "Traceback" not in read_output()
        finally:
            process.kill()
            process.wait()
