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


def validate_repository_name(text: str) -> str:
    if not _NAME.fullmatch(text) or len(text) > _MAX_NAME_LENGTH:
        raise RegistryError(
            "NAME_INVALID",
            f"invalid repository name {text!r}: use lowercase letters, digits and separators, up to {_MAX_NAME_LENGTH} characters",
        )
    return text


def requested_repository(request: web.Request) -> str:
    """Return the request's repository, prefixed with the `ns` parameter (the upstream registry, sent by containerd)."""
    name, registry = request.match_info["name"], request.query.get("ns", "")
    return validate_repository_name(f"{registry}/{name}" if registry else name)


def is_digest(text: str) -> bool:
    return bool(_DIGEST.fullmatch(text))


def is_sha256(digest: str) -> bool:
    """Return whether the digest uses SHA-256, which is the key of the blob store."""
    return digest.startswith("sha256:")


def validate_digest(text: str) -> str:
    if not is_digest(text):
        raise RegistryError(
            "DIGEST_INVALID", f"invalid digest {text!r}: expected sha256:<64 hex digits> or sha512:<128 hex digits>"
        )
    return text


def validate_reference(text: str) -> str:
    return validate_digest(text) if ":" in text else validate_tag(text)


def validate_tag(text: str) -> str:
    if not _TAG.fullmatch(text):
        raise RegistryError(
            "MANIFEST_INVALID",
            f"invalid tag {text!r}: use up to 128 characters from a-zA-Z0-9._-, not starting with '.' or '-'",
        )
    return text


def digest_with_same_algorithm(other: str, data: bytes) -> str:
    algorithm = other.partition(":")[0]
    return f"{algorithm}:{hashlib.new(algorithm, data).hexdigest()}"
