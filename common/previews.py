"""Defines the names and hostnames of preview environments."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

PREVIEWS_PATH = "/shoal/v1/cluster/previews"
PREVIEW_GROUPS_PATH = "/shoal/v1/cluster/preview-groups"
PREVIEW_HOST_VARIABLE = "SHOAL_PREVIEW_HOST"
PREVIEW_CPU_SHARES = 64  # for tasks and builds: 16 of them together weigh as much as one default task

_PREVIEW_NAME = re.compile(r"(.+)-([0-9]+)")
_NUMBER_IN_NAME = re.compile(r"-([0-9]+)(?=[-_/]|\Z)")


class PreviewName(NamedTuple):
    group: str
    number: str

    @property
    def stack(self) -> str:
        return f"{self.group}-{self.number}"


def parse_preview_name(stack: str) -> PreviewName | None:
    """Split a name of the form GROUP-NUMBER. It names a preview only if that group exists."""
    match = _PREVIEW_NAME.fullmatch(stack)
    return PreviewName(*match.groups()) if match else None


def iter_preview_prefixes(name: str) -> Iterator[PreviewName]:
    """Yield each preview that would own a stack, object or repository with this name, if its group existed."""
    lowered = name.lower()
    for match in _NUMBER_IN_NAME.finditer(lowered):
        yield PreviewName(lowered[: match.start()], match[1])


def preview_hostname(stack: str, domain: str) -> str:
    """Return a preview's main hostname, NUMBER.DOMAIN."""
    number = stack.rpartition("-")[2]
    return f"{number}.{domain}"


def is_preview_hostname(hostname: str, stack: str, domain: str) -> bool:
    """Return whether the hostname is the preview's NUMBER.DOMAIN or NAME-NUMBER.DOMAIN, or a subdomain of either."""
    main = preview_hostname(stack, domain)
    return hostname == main or hostname.endswith((f"-{main}", f".{main}"))
