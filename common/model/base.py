"""Defines the base classes of the model, which provide field naming, versions and immutability.

One msgspec Struct per object provides validation, JSON for the API, and MessagePack for the log and the wire. Objects have no
reference cycles and a manager holds very many, so garbage collection is disabled for them (`gc=False`).
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated

import msgspec

from common.limits import UINT32, UINT64

_SWARM_ACRONYMS = {
    "id": "ID", "ids": "IDs", "ip": "IP", "ips": "IPs", "cpus": "CPUs", "dns": "DNS", "tls": "TLS", "ca": "CA",
    "os": "OS", "pid": "PID", "uid": "UID", "gid": "GID", "tty": "TTY", "ipam": "IPAM", "url": "URL", "se": "SE",
}  # fmt: skip


# These ranges are enforced on requests only. Stored objects may exceed them.
Unsigned = Annotated[int, UINT64]
Unsigned32 = Annotated[int, UINT32]


def swarm_name(field: str) -> str:
    """Convert a field name to the spelling of Docker's Swarm types: nano_cpus → NanoCPUs."""
    return "".join(_SWARM_ACRONYMS.get(word) or word.capitalize() for word in field.split("_"))


def engine_name(field: str) -> str:
    """Convert a field name to the spelling of Docker's container types: nano_cpus → NanoCpus, id → ID."""
    return "".join("ID" if word == "id" else word.capitalize() for word in field.split("_"))


class Spec(msgspec.Struct, frozen=True, omit_defaults=True, rename=swarm_name, kw_only=True, gc=False):
    """Serves as the base of cluster specs, which use Swarm's field names and omit default values."""


class EngineSpec(msgspec.Struct, frozen=True, rename=engine_name, kw_only=True, gc=False):
    """Serves as the base of container types, which use the Engine's field names and include every field, as in `docker inspect`."""


class Version(Spec, omit_defaults=False, frozen=True, kw_only=True):
    index: int = 0


EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Object(msgspec.Struct, frozen=True, omit_defaults=True, rename=swarm_name, kw_only=True, gc=False):
    """Serves as the base of stored objects. `version.index` is the store revision of the last change, or 0 before the first commit."""

    id: str
    version: Version = msgspec.field(default_factory=Version)
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
