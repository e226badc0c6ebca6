"""Parses the generic resources that a node offers to services."""

from __future__ import annotations

from collections.abc import Sequence

from common.errors import InvalidArgument
from common.model.shared import DiscreteGenericResource, GenericResource, NamedGenericResource

_MAX_COUNT_DIGITS = 18  # counts are 64-bit integers in the API


def parse_node_resources(entries: Sequence[str]) -> list[GenericResource]:
    """Parse KIND=COUNT and KIND=NAME entries. A kind has either one count or distinct names. Raises InvalidArgument."""
    resources: list[GenericResource] = []
    for entry in entries:
        resource = _parse_entry(entry)
        same_kind = (other for other in resources if other.kind == resource.kind)
        if any(resource.discrete or other.discrete or other == resource for other in same_kind):
            raise InvalidArgument(
                f"invalid node-generic-resources: give {resource.kind!r} either a single count or distinct names"
            )
        resources.append(resource)
    return resources


def _parse_entry(entry: str) -> GenericResource:
    kind, _, value = entry.partition("=")
    if not kind or not value or value.startswith("-") or (value.isdecimal() and len(value) > _MAX_COUNT_DIGITS):
        raise InvalidArgument(f"invalid node generic resource {entry!r}: expected KIND=COUNT or KIND=NAME")
    if value.isdecimal():
        return GenericResource(discrete=DiscreteGenericResource(kind=kind, value=int(value)))
    return GenericResource(named=NamedGenericResource(kind=kind, value=value))
