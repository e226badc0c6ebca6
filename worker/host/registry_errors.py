"""Translates a registry's error responses into errors with Docker's messages."""

from __future__ import annotations

from typing import Any

import msgspec

from common.errors import Forbidden, InvalidArgument, NotFound, ShoalError, TooLarge, Unauthorized, Unavailable
from common.text.image_reference import ImageReference

_CODE_BY_STATUS = {401: "UNAUTHORIZED", 403: "DENIED", 429: "TOOMANYREQUESTS"}
_DEFAULT_MESSAGES = {
    "UNAUTHORIZED": "authentication required",
    "DENIED": "requested access to the resource is denied",
    "TOOMANYREQUESTS": "registry rate limit exceeded: try again later",
}


class RegistryError(Exception):
    """Represents an error response from a registry. `code` is an OCI distribution error code, or ""."""

    def __init__(self, status: int, body: bytes, url: str, *, insufficient_scope: bool = False) -> None:
        self.status = status
        self.url = url
        self.retry_after = ""
        self.code, message = _parse_first_error(body)
        if insufficient_scope and self.code in ("", "UNAUTHORIZED"):
            self.code, message = "DENIED", ""
        self.code = self.code or _CODE_BY_STATUS.get(status, "")
        self.message = message or _DEFAULT_MESSAGES.get(
            self.code, f"the registry responded with status {status} for {url}"
        )
        super().__init__(self.text)

    @property
    def text(self) -> str:
        """Return the error in Docker's format, such as "manifest unknown: manifest unknown"."""
        return f"{self.code.lower().replace('_', ' ')}: {self.message}" if self.code else self.message


def _parse_first_error(body: bytes) -> tuple[str, str]:
    try:
        document: Any = msgspec.json.decode(body)
        error = document["errors"][0]
        return str(error.get("code", "")), str(error.get("message") or "")
    except (msgspec.MsgspecError, LookupError, TypeError, AttributeError):
        return "", ""


class PullDenied(NotFound):
    """Signals that a pull was denied, and might succeed with other credentials."""


class TokenDenied(Forbidden):
    """Signals that a registry's token server denied a request, which might succeed with other credentials."""


def pull_error(error: RegistryError, reference: ImageReference) -> ShoalError:
    """Convert an error from pulling `reference`. The result is never a 401, which would make Docker's client prompt for credentials."""
    subject = ("image", reference.familiar_reference)
    if error.code in ("DENIED", "UNAUTHORIZED"):
        return PullDenied(
            f"pull access denied for {reference.familiar_name}, repository does not exist or may require "
            f"'docker login': {error.text}",
            subject,
        )
    if error.code == "NAME_UNKNOWN":
        return NotFound(f"repository {reference.familiar_name} not found: {error.text}", subject)
    if error.status == 404:
        text = error.text if error.code else "manifest unknown: manifest unknown"
        return NotFound(f"manifest for {reference.familiar_reference} not found: {text}", subject)
    return translate_registry_error(error)


def translate_registry_error(error: RegistryError) -> ShoalError:
    """Convert an error from any other operation, keeping the registry's message."""
    if error.status == 429 or error.status >= 500:
        return Unavailable(error.text)
    kinds = {401: Unauthorized, 403: Forbidden, 404: NotFound, 413: TooLarge}
    kind = kinds.get(error.status, InvalidArgument)
    if error.code == "DENIED":
        kind = Forbidden
    return kind(error.text)
