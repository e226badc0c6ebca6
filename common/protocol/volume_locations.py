"""Defines the request that a node sends before a standalone container mounts volumes, to learn whose data is on another node."""

from __future__ import annotations

import msgspec

PATH = "/shoal/v1/remote-volumes"


class RemoteVolumeQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Lists the volumes to check. The response is a JSON list of RemoteVolume."""

    node_id: str
    volumes: list[str]


class RemoteVolume(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    node_name: str  # of its primary
