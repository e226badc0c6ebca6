"""Names of repositories, tags and digests, as the distribution specification has them."""

from __future__ import annotations

import hashlib
import re

from aiohttp import web

from worker.registry.refusals import RegistryError

_NAME = re.compile(r"[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*)*")
_TAG = re.compile(r"[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}")
_DIGEST = re.compile(r"sha256:[a-f0-9]{64}|sha512:[a-f0-9]{128}")
_MAX_NAME_LENGTH = 255


def validate_repository(text: str) -> str:
    """Raises Refused where it is no repository's name."""
    if not _NAME.fullmatch(text) or len(text) > _MAX_NAME_LENGTH:
        raise RegistryError(
            "NAME_INVALID",
            f"invalid repository name {text!r}: lower-case letters, digits and separators, at most {_MAX_NAME_LENGTH} characters",
        )
    return text


def requested_repository(request: web.Request) -> str:
    """The repository that a request is about: in that of the registry `ns`, where containerd asks this one for its images."""
    name, registry = request.match_info["name"], request.query.get("ns", "")
    return validate_repository(f"{registry}/{name}" if registry else name)


def is_digest(text: str) -> bool:
    return bool(_DIGEST.fullmatch(text))


def is_sha256(digest: str) -> bool:
    """Whether it is of the kind that bytes are kept by."""
    return digest.startswith("sha256:")


def validate_digest(text: str) -> str:
    """Raises Refused where it is none, or one by another algorithm than sha256 and sha512."""
    if not is_digest(text):
        raise RegistryError(
            "DIGEST_INVALID", f"invalid digest {text!r}: sha256:<64 hex digits> or sha512:<128 hex digits>"
        )
    return text


def validate_reference(text: str) -> str:
    """A tag or a digest. Raises Refused."""
    return validate_digest(text) if ":" in text else validate_tag(text)


def validate_tag(text: str) -> str:
    """Raises Refused."""
    if not _TAG.fullmatch(text):
        raise RegistryError("MANIFEST_INVALID", f"invalid tag {text!r}: at most 128 of the characters a-zA-Z0-9._-")
    return text


def digest_with_same_algorithm(other: str, data: bytes) -> str:
    """The data's digest, by the algorithm of another one."""
    algorithm = other.partition(":")[0]
    return f"{algorithm}:{hashlib.new(algorithm, data).hexdigest()}"
