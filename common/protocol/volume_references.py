"""Defines the request that a node sends to check whether services still reference its volumes."""

from __future__ import annotations

import msgspec

PATH = "/shoal/v1/volume-references"


class VolumePruneCandidate(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Identifies a volume that no container uses. `service_id` and `spec_version` are set only for anonymous volumes."""

    name: str
    service_id: str = ""
    spec_version: int = 0


class VolumeReferenceQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Lists volumes to check. The response is a JSON list of the names that are still referenced."""

    volumes: list[VolumePruneCandidate]
