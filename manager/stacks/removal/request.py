"""Defines the body of POST /shoal/v1/cluster/stacks/{name}/down."""

from __future__ import annotations

from msgspec.structs import asdict

from common.model.base import EngineSpec
from common.model.stack import CommandFiles
from common.volume_retention import VolumeScope


class VolumeScopeRequest(EngineSpec, frozen=True, kw_only=True):
    """Holds the JSON form of a VolumeScope."""

    services: list[str] = []
    inactive_services: list[str] = []
    volumes: list[str] = []
    removes_orphans: bool = False
    other_services: list[str] = []


class StackRemovalRequest(EngineSpec, frozen=True, kw_only=True):
    """Requests the removal of a stack, or only of `services` and their `dependents`, which are given by full name.

    - `volumes`, `anonymous_volumes`: also remove these from the nodes, except for those of `dependents`. For a whole stack,
      `volumes` stands for both.
    - `files`, `remove_orphans`: the manager selects the services, and derives the fields that keep some (`with_selection`).
    - `directory`: sent by clients of 0.8.0. Keep the services from another directory, except for the compose keys in `declared`.
    - `declared_volumes`: the full names of the compose file's own volumes, which count if their services are already removed.
    - `project_services`: the compose file's service keys. Other services stay if their runtime policy keeps orphans.
    - `volume_scope`: limits the removal of volumes to what Compose deletes for the client's files.
    - `other_services`: the compose keys of services that stay.
    - `selected_services`: the compose keys that the command selects. Others get their anonymous volumes back if they return.
    - `inactive_services`: set by --remove-orphans, which also selects the services removed earlier, except for these compose keys.
    """

    services: list[str] | None = None
    dependents: list[str] = []
    volumes: bool = False
    anonymous_volumes: bool = False
    directory: str = ""
    declared: list[str] = []
    declared_volumes: list[str] = []
    project_services: list[str] | None = None
    volume_scope: VolumeScopeRequest | None = None
    other_services: list[str] = []
    selected_services: list[str] | None = None
    inactive_services: list[str] | None = None
    files: CommandFiles | None = None
    remove_orphans: bool = False
    timeout: int | None = None  # seconds until tasks are killed; a negative value is ignored

    @property
    def scope(self) -> VolumeScope | None:
        return VolumeScope(**asdict(self.volume_scope)) if self.volume_scope else None
