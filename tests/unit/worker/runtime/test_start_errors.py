"""Tests translating OCI runtime errors to Docker's messages and exit codes."""

import pytest

from worker.runtime.start_errors import EXEC_ERROR_PREFIX, CommandStartFailed, translate_start_error

CRUN_MISSING = "executable file `nope` not found in $PATH: No such file or directory"
CRUN_PATH = "executable file `/nope/x` not found: No such file or directory"
CRUN_DIRECTORY = "open executable: Operation not permitted"
CRUN_NOT_EXECUTABLE = "the path `/etc/passwd` exists but it is not executable: Operation not permitted"
CRUN_NOT_REGULAR_FILE = "the path `/tmp` is not a regular file: Operation not permitted"
RUNC_MISSING = (
    'time="2026-11-23T22:57:56Z" level=error msg="runc create failed: unable to start container process: '
    'exec: \\"nope\\": executable file not found in $PATH"'
)


@pytest.mark.parametrize(
    ("message", "code", "expected"),
    [
        (CRUN_MISSING, 127, 'exec: "nope": executable file not found in $PATH'),
        (RUNC_MISSING, 127, 'exec: "nope": executable file not found in $PATH'),
        (CRUN_PATH, 127, "stat /nope/x: no such file or directory"),
        (CRUN_DIRECTORY, 126, "permission denied"),
        (CRUN_NOT_EXECUTABLE, 126, 'exec: "/etc/passwd": permission denied'),
        (CRUN_NOT_REGULAR_FILE, 126, 'exec: "/tmp": permission denied'),
        ("exec format error: Exec format error", 126, "exec format error"),
    ],
)
def test_command_errors_map_to_exit_code_126_or_127(message: str, code: int, expected: str) -> None:
    error = translate_start_error(message, EXEC_ERROR_PREFIX)
    assert isinstance(error, CommandStartFailed)
    assert error.exit_code == code
    assert expected in error.message
    assert error.message.startswith("OCI runtime exec failed")
    assert error.status == 400


def test_other_runtime_errors_are_internal_server_errors() -> None:
    error = translate_start_error("mount `proc` to `proc`: Invalid argument")
    assert not isinstance(error, CommandStartFailed)
    assert error.status == 500
    assert "Invalid argument" in error.message
