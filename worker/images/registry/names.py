"""Validates repository names, tags and digests according to the OCI distribution specification."""

from __future__ import annotations

import hashlib
import re

from aiohttp import web

from worker.images.registry.errors import RegistryError

_NAME = re.compile(r"[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*)*")
_TAG = re.compile(r"[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}")
_DIGEST = re.compile(r"sha256:[a-f0-9]{64}|sha512:[a-f0-9]{128}")
_MAX_NAME_LENGTH = 255


def validate_repository(text: str) -> str:
    """Return `text` if it is a valid repository name. Raises RegistryError."""
    if not _NAME.fullmatch(text) or len(text) > _MAX_NAME_LENGTH:
        raise RegistryError(
            "NAME_INVALID",
            f"invalid repository name {text!r}: lower-case letters, digits and separators, at most {_MAX_NAME_LENGTH} characters",
        )
    return text


def requested_repository(request: web.Request) -> str:
    """Return the request's repository, prefixed with the `ns` registry that containerd sends when it uses a mirror."""
    name, registry = request.match_info["name"], request.query.get("ns", "")
    return validate_repository(f"{registry}/{name}" if registry else name)


def is_digest(text: str) -> bool:
    return bool(_DIGEST.fullmatch(text))


def is_sha256(digest: str) -> bool:
    """Return whether the digest uses SHA-256, which is the key of the blob store."""
    return digest.startswith("sha256:")


def validate_digest(text: str) -> str:
    """Return `text` if it is a valid sha256 or sha512 digest. Raises RegistryError."""
    if not is_digest(text):
        raise RegistryError(
            "DIGEST_INVALID", f"invalid digest {text!r}: sha256:<64 hex digits> or sha512:<128 hex digits>"
        )
    return text


def validate_reference(text: str) -> str:
    """Return `text` if it is a valid tag or digest. Raises RegistryError."""
    return validate_digest(text) if ":" in text else validate_tag(text)


def validate_tag(text: str) -> str:
    """Return `text` if it is a valid tag. Raises RegistryError."""
    if not _TAG.fullmatch(text):
        raise RegistryError("MANIFEST_INVALID", f"invalid tag {text!r}: at most 128 of the characters a-zA-Z0-9._-")
    return text


def digest_with_same_algorithm(other: str, data: bytes) -> str:
    """Compute the digest of `data` with the same algorithm as the digest `other`."""
    algorithm = other.partition(":")[0]
    return f"{algorithm}:{hashlib.new(algorithm, data).hexdigest()}"
