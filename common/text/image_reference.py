"""Parses, normalizes and shortens image references such as busybox or localhost:5000/team/app:1.2@sha256:…, as Docker does.

The grammar is that of github.com/distribution/reference. This module does not check whether an image exists.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from common.errors import InvalidArgument

DEFAULT_DOMAIN = "docker.io"
_DOMAIN = re.compile(
    r"(?:[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?(?:\.[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?)*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?"
)
_PATH = re.compile(r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*(?:/[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*)*")
_TAG = re.compile(r"\w[\w.-]{0,127}", re.ASCII)
_DIGEST = re.compile(r"sha256:[a-f0-9]{64}|sha512:[a-f0-9]{128}")
_MAX_NAME = 255
DOCKER_HUB_HOST = "registry-1.docker.io"
_HUB_NAMES = ("", DEFAULT_DOMAIN, "index.docker.io", DOCKER_HUB_HOST)


class ImageReference(NamedTuple):
    """Holds a fully qualified reference, such as domain docker.io and path library/busybox. `tag` and `digest` may be empty."""

    domain: str
    path: str
    tag: str = ""
    digest: str = ""

    @property
    def is_official(self) -> bool:
        return self.domain == DEFAULT_DOMAIN and self.path.startswith("library/")

    @property
    def name(self) -> str:
        """Return the full name, such as docker.io/library/busybox."""
        return f"{self.domain}/{self.path}"

    @property
    def familiar_name(self) -> str:
        """Return the short name, such as busybox, team/app or localhost:5000/app."""
        if self.domain != DEFAULT_DOMAIN:
            return self.name
        library, slash, rest = self.path.partition("/")
        return rest if library == "library" and slash and "/" not in rest else self.path

    @property
    def familiar_reference(self) -> str:
        return self.familiar_name + self._suffix

    def __str__(self) -> str:
        return self.name + self._suffix

    @property
    def _suffix(self) -> str:
        return (f":{self.tag}" if self.tag else "") + (f"@{self.digest}" if self.digest else "")

    def with_default_tag(self) -> ImageReference:
        """Return the reference with the tag `latest` if it has neither a tag nor a digest."""
        return self if self.tag or self.digest else self._replace(tag="latest")


def parse_reference(text: str) -> ImageReference:
    """Parse a reference. Raises InvalidArgument with Docker's message, `invalid reference format`."""
    rest, at, digest = text.partition("@")
    if at and not _DIGEST.fullmatch(digest):
        raise InvalidArgument(f"invalid reference format: {text!r} has an invalid digest")
    name, tag = _split_tag(rest)
    if tag is not None and not _TAG.fullmatch(tag):
        raise InvalidArgument(f"invalid reference format: {text!r} has an invalid tag")
    if re.fullmatch(r"[a-f0-9]{64}", name):
        raise InvalidArgument(f"invalid repository name ({name}), cannot specify 64-byte hexadecimal strings")
    domain, path = _split_domain(name)
    _check_name(text, domain, path)
    return ImageReference(domain, path, tag or "", digest)


def registry_domain(address: str) -> str:
    """Convert a registry host or URL to the domain used in image references. All names of Docker Hub become docker.io."""
    host = re.sub(r"^https?://", "", address).split("/")[0]
    return DEFAULT_DOMAIN if host in _HUB_NAMES else host


def _split_tag(text: str) -> tuple[str, str | None]:
    head, colon, tag = text.rpartition(":")
    return (head, tag) if colon and "/" not in tag else (text, None)


def _split_domain(name: str) -> tuple[str, str]:
    first, slash, rest = name.partition("/")
    if slash and (any(mark in first for mark in ".:") or first == "localhost" or first.lower() != first):
        domain, path = first, rest
    else:
        domain, path = DEFAULT_DOMAIN, name
    if domain == "index.docker.io":
        domain = DEFAULT_DOMAIN
    return domain, f"library/{path}" if domain == DEFAULT_DOMAIN and "/" not in path else path


def _check_name(text: str, domain: str, path: str) -> None:
    if path != path.lower():
        raise InvalidArgument(f"invalid reference format: repository name ({path}) must be lowercase")
    if not _DOMAIN.fullmatch(domain) or not _PATH.fullmatch(path):
        raise InvalidArgument(f"invalid reference format: {text!r}")
    if len(path) > _MAX_NAME:
        raise InvalidArgument(f"repository name must not be more than {_MAX_NAME} characters: {path[:40]!r}…")
