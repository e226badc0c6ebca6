"""Translates OCI runtime errors into Docker's messages and exit codes.

Clients match on the text: `docker run` exits with 127 for "executable file not found" and with 126 for "permission denied".
"""

from __future__ import annotations

import re

from common.errors import InvalidArgument, ShoalError

CREATE_ERROR_PREFIX = "failed to create task for container: OCI runtime create failed"
EXEC_ERROR_PREFIX = "OCI runtime exec failed: exec failed: unable to start container process"
_LOGRUS_ERROR = re.compile(r'level=error msg="((?:[^"\\]|\\.)*)"')  # runc's log format
_NOT_FOUND = re.compile(
    r"executable file [`'\"]?([^`'\"]*)[`'\"]? not found|exec: \"([^\"]*)\": executable file not found"
)
_NOT_EXECUTABLE = re.compile(r"the path `([^`]*)` (?:exists but it is not executable|is not a regular file)")
_RUNC_PREFIX = re.compile(r"^(?:runc \w+|exec) failed: unable to start container process: ")  # repeats our prefix
_NO_SUCH_FILE = re.compile(
    r"(?:open|exec|stat)[^:]*: no such file or directory|no such file or directory", re.IGNORECASE
)
_DENIED = re.compile(r"permission denied|exec format error|is a directory|operation not permitted", re.IGNORECASE)


class CommandStartFailed(InvalidArgument):
    """Reports that the requested command could not be started. `exit_code` is the code that Docker records."""

    def __init__(self, message: str, exit_code: int) -> None:
        super().__init__(message)
        self.exit_code = exit_code


def translate_start_error(message: str, prefix: str = CREATE_ERROR_PREFIX) -> ShoalError:
    """Return the error to raise for a runtime or monitor message about a process that could not be created."""
    logged = _LOGRUS_ERROR.findall(message)
    text = (logged[-1].replace('\\"', '"') if logged else message).strip() or "unknown error"
    text = _RUNC_PREFIX.sub("", text)
    if match := _NOT_FOUND.search(text):
        name = match[1] or match[2]
        reason = f"stat {name}: no such file or directory" if "/" in name else "executable file not found in $PATH"
        return CommandStartFailed(f'{prefix}: exec: "{name}": {reason}', 127)
    if match := _NOT_EXECUTABLE.search(text):
        return CommandStartFailed(f'{prefix}: exec: "{match[1]}": permission denied', 126)
    if _DENIED.search(text):
        return CommandStartFailed(f"{prefix}: {_to_go_spelling(text)}", 126)
    if _NO_SUCH_FILE.search(text):
        return CommandStartFailed(f"{prefix}: {_to_go_spelling(text)}", 127)
    return ShoalError(f"{prefix}: {text}")


def _to_go_spelling(text: str) -> str:
    """Rewrite crun's errno messages ("No such file or directory") in Go's lowercase spelling."""
    text = text.replace("open executable: Operation not permitted", "open executable: permission denied")
    for phrase in ("No such file or directory", "Permission denied", "Is a directory", "Exec format error"):
        text = text.replace(phrase, phrase.lower())
    return text
