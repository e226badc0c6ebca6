"""Defines the hierarchy of user-facing errors, each with a code and an HTTP status.

    ShoalError                500 internal error
    ├── InvalidArgument       400 the request is invalid regardless of state
    │   └── Unsupported       400 a Docker feature that Shoal rejects instead of ignoring
    ├── Unauthorized          401 credentials are missing or wrong
    ├── Forbidden             403 not allowed for this caller or this kind of object
    ├── NotFound              404 no such object
    ├── NotAcceptable         406 a swarm call on a node that is not in a swarm
    ├── Conflict              409 not possible in the object's current state, or the name is in use
    │   └── VersionConflict   409 the object changed since it was read (Swarm: "update out of sequence")
    ├── TooLarge              413 the request body exceeds the limit
    ├── Unavailable           503 a required component is unavailable; a retry may succeed
    └── NoSpace               507 the disk is full

Messages are shown to users and state what failed, on which object, and what to do next. Credentials in URLs are masked.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import ClassVar

from common.masking import mask_credentials
from common.reasons import infer_error_code


class ShoalError(Exception):
    """Serves as the base of all user-facing errors. `objects` identifies the affected objects, such as ("container", "web").

    Pass an `ErrorCode` if clients must distinguish the error from others of its class. `field` names the request field at
    fault, so that a form can show the message next to it.
    """

    code: str = "internal"
    field: str = ""
    status: ClassVar[int] = 500

    def __init__(self, message: str, *objects: tuple[str, str], code: str = "", field: str = "") -> None:
        if "://" in message:
            message = mask_credentials(message)
        self.message = message
        super().__init__(self.message)
        self.objects = objects
        self.code = code or self.code
        self.field = field


class InvalidArgument(ShoalError):
    code, status = "invalid_argument", 400


class Unsupported(InvalidArgument):
    code = "unsupported"


class Unauthorized(ShoalError):
    code, status = "unauthorized", 401


class Forbidden(ShoalError):
    code, status = "forbidden", 403


class NotFound(ShoalError):
    code, status = "not_found", 404


class NotAcceptable(ShoalError):
    code, status = "not_acceptable", 406


class Conflict(ShoalError):
    code, status = "conflict", 409


class VersionConflict(Conflict):
    code = "version_conflict"


class TooLarge(ShoalError):
    code, status = "too_large", 413


class Unavailable(ShoalError):
    code, status = "unavailable", 503


class RetryLater(Unavailable):
    """Another server has rejected a request, and expects none for `seconds`."""

    def __init__(self, message: str, seconds: float) -> None:
        super().__init__(message)
        self.seconds = seconds


class NoSpace(ShoalError):
    code, status = "no_space", 507


_BY_STATUS = {kind.status: kind for kind in (
    InvalidArgument, Unauthorized, Forbidden, NotFound, NotAcceptable, Conflict, TooLarge, Unavailable, NoSpace,
)}  # fmt: skip


def error_from_status(status: int, message: str, code: str = "", field: str = "") -> ShoalError:
    """Rebuild the error that another Shoal component returned with this HTTP status."""
    return _BY_STATUS.get(status, ShoalError)(message, code=code or infer_error_code(message), field=field)


@contextmanager
def errors_of_field(field: str) -> Iterator[None]:
    """Attribute the block's errors to a request field, unless they already name one."""
    try:
        yield
    except ShoalError as error:
        error.field = error.field or field
        raise


def leaf_exceptions(error: BaseException) -> Iterator[BaseException]:
    """Yield the individual exceptions in a possibly nested exception group."""
    if isinstance(error, BaseExceptionGroup):
        for inner in error.exceptions:
            yield from leaf_exceptions(inner)
    else:
        yield error
