"""Defines the errors that end a command. Each carries a message for the user and an exit code.

    CliError         1    the command cannot be carried out
    ├── ApiError     1    the daemon rejected a request ("Error response from daemon: …")
    ├── ConnectError 1    the daemon is unreachable
    └── SilentExit   n    all output is already printed; only the exit code remains

Exit codes follow Docker's: 125 for a daemon error in `run` and for misused flags, 126 and 127 for a command that cannot be
executed or found, 130 for Ctrl-C, and otherwise 1. Incorrect usage raises click's UsageError.
"""

from __future__ import annotations

from common.reasons import ErrorCode, infer_error_code

EXIT_DAEMON = 125
EXIT_NOT_EXECUTABLE = 126
EXIT_NOT_FOUND = 127
EXIT_INTERRUPTED = 130


class CliError(Exception):
    """Base class for command failures. The process exits with `exit_code`. `code` is that of the daemon's error, if any."""

    def __init__(self, message: str, exit_code: int = 1, *, code: str = "") -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.exit_code = exit_code


class ForeignPlatformError(CliError):
    """Reports that the manager cannot run the steps of a build for `platform`."""

    def __init__(self, message: str, exit_code: int, platform: str) -> None:
        super().__init__(message, exit_code)
        self.platform = platform


class StackNotDeployed(CliError):
    def __init__(self, stack: str) -> None:
        super().__init__(f"stack {stack} is not deployed: run `shoal up` to deploy it")


class ApiError(CliError):
    """The daemon rejected a request.

    `reason` is the daemon's message, `status` the HTTP status, and `response_body` the decoded body if it is JSON.
    Decisions read `code`, such as an `ErrorCode`. Docker Engine sends none, so its message decides.
    """

    def __init__(
        self, status: int, reason: str, exit_code: int = 1, response_body: object = None, *, code: str = ""
    ) -> None:
        super().__init__(f"Error response from daemon: {reason}", exit_code)
        self.status = status
        self.reason = reason
        self.code = code or infer_error_code(reason)
        self.response_body = response_body

    @property
    def is_not_a_manager(self) -> bool:
        """Whether the node is a worker or in no cluster. Docker's API gives this the same status as an outage."""
        return self.code == ErrorCode.NOT_A_MANAGER


class BuildError(CliError):
    """A build failed after its response had started. `code` is as in ApiError."""

    def __init__(self, message: str, exit_code: int, code: str) -> None:
        super().__init__(message, exit_code, code=code)


class ConnectError(CliError):
    """The daemon is unreachable, or the connection was lost."""


class SilentExit(CliError):
    def __init__(self, exit_code: int) -> None:
        super().__init__("", exit_code)
