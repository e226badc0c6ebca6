"""Formats errors with the codes and JSON structure of the OCI distribution specification."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from aiohttp import web

from common.api import http
from common.errors import NoSpace, ShoalError, TooLarge

STATUS_BY_CODE = {
    "BLOB_UNKNOWN": 404,
    "BLOB_UPLOAD_INVALID": 400,
    "BLOB_UPLOAD_UNKNOWN": 404,
    "DIGEST_INVALID": 400,
    "MANIFEST_BLOB_UNKNOWN": 404,
    "MANIFEST_INVALID": 400,
    "MANIFEST_UNKNOWN": 404,
    "NAME_INVALID": 400,
    "NAME_UNKNOWN": 404,
    "SIZE_INVALID": 400,
    "UNAUTHORIZED": 401,
    "DENIED": 403,
    "UNSUPPORTED": 405,
    "TOOMANYREQUESTS": 429,
}
_CODE_BY_STATUS = {400: "UNSUPPORTED", 401: "UNAUTHORIZED", 403: "DENIED", 404: "NAME_UNKNOWN", 405: "UNSUPPORTED"}
_CODE_BY_STATUS |= {413: "SIZE_INVALID", 429: "TOOMANYREQUESTS"}


class RegistryError(ShoalError):
    """A registry request failed. `code` is a key of STATUS_BY_CODE, and each of `details` becomes one error entry."""

    def __init__(
        self, code: str, message: str, *details: str, status: int = 0, headers: Mapping[str, str] | None = None
    ) -> None:
        super().__init__(message)
        self.registry_code = code
        self.http_status = status or STATUS_BY_CODE[code]
        self.details = details
        self.headers = headers or {}


def missing_content_error(kind: str, repository: str, name: str, *, repository_exists: bool) -> RegistryError:
    """Build the error for a missing "blob" or "manifest"."""
    if not repository_exists:
        return RegistryError("NAME_UNKNOWN", f"repository {repository} not found")
    return RegistryError(f"{kind.upper()}_UNKNOWN", f"{kind} {name} not found in repository {repository}", name)


@web.middleware
async def registry_error_middleware(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Convert errors to registry responses. Unexpected errors, and those raised after the response has started, propagate."""
    try:
        return await handler(request)
    except (ShoalError, web.HTTPException) as error:
        if http.has_response_started(request):
            raise
        return _response_for_error(request, error)


def _response_for_error(request: web.Request, error: ShoalError | web.HTTPException) -> web.Response:
    match error:
        case RegistryError():
            return _error_response(error.http_status, error.registry_code, error.message, error.details, error.headers)
        case NoSpace() | TooLarge():
            return _error_response(error.status, "SIZE_INVALID", error.message)
        case ShoalError():
            return _error_response(error.status, _CODE_BY_STATUS.get(error.status, error.code.upper()), error.message)
    return _error_response(
        error.status,
        _CODE_BY_STATUS.get(error.status, "UNSUPPORTED"),
        f"{request.method} {request.path}: {error.reason}",
    )


def _error_response(
    status: int, code: str, message: str, details: Sequence[str] = (), headers: Mapping[str, str] | None = None
) -> web.Response:
    errors = [{"code": code, "message": message, "detail": detail} for detail in details]
    response = http.json_response({"errors": errors or [{"code": code, "message": message}]}, status)
    response.headers.update(headers or {})
    if status >= 500:  # Docker clients show only the reason phrase of a 5xx
        response.set_status(status, message.splitlines()[0])
    return response
