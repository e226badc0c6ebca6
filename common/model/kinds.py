"""Names the kinds of stored objects in the Raft log, in backups and in messages."""

from __future__ import annotations

from common.model.account import ClusterCredentials
from common.model.volume_placement import VolumePlacement

# A kind is stored under the name of its class. A class that is renamed keeps its stored name here.
_PINNED_NAMES: dict[type, str] = {ClusterCredentials: "RegistryAccount", VolumePlacement: "VolumeHome"}


def stored_name(kind: type) -> str:
    return _PINNED_NAMES.get(kind, kind.__name__)


def kind_noun(kind: type) -> str:
    """Return the lowercase name that events, metrics and errors use, such as "service"."""
    return stored_name(kind).lower()
