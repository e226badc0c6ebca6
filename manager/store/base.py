"""Defines the store's interface for the control loops, the API and the dispatcher.

The store is the single source of truth. Read it through a `StoreView`, and change it with a transaction: a list of changes that
commits atomically.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Protocol, TypeVar, cast, get_args

import msgspec
from msgspec.structs import force_setattr

from common.model import (
    BackupTarget,
    Cluster,
    ClusterCredentials,
    Config,
    ListedHostname,
    Network,
    Node,
    Preview,
    PreviewGroup,
    Receiver,
    RegistryBlob,
    RegistryContent,
    RegistryManifest,
    RegistryTag,
    Secret,
    Service,
    SlotPin,
    Stack,
    StackVariables,
    Task,
    User,
    Volume,
    VolumePlacement,
    WebCertificate,
)
from manager.store.audit_trail import AuditEntry

RegistryObject = RegistryTag | RegistryManifest | RegistryBlob | RegistryContent
ExtensionObject = (
    Stack
    | User
    | Receiver
    | WebCertificate
    | ListedHostname
    | VolumePlacement
    | SlotPin
    | BackupTarget
    | ClusterCredentials
    | StackVariables
    | Preview
    | PreviewGroup
)
StoredObject = Cluster | Node | Service | Task | Network | Volume | Secret | Config | ExtensionObject | RegistryObject
KINDS: tuple[type, ...] = get_args(StoredObject)
T = TypeVar(
    "T",
    Cluster,
    Node,
    Service,
    Task,
    Network,
    Volume,
    Secret,
    Config,
    Stack,
    User,
    Preview,
    PreviewGroup,
    Receiver,
    WebCertificate,
    ListedHostname,
    VolumePlacement,
    SlotPin,
    BackupTarget,
    StackVariables,
    ClusterCredentials,
    RegistryTag,
    RegistryManifest,
    RegistryBlob,
    RegistryContent,
)


class PutObject(msgspec.Struct, frozen=True, gc=False):
    """Creates or replaces one object. `object.version.index` is the version that the writer read, or 0 for a new object.

    The commit sets the new version, `updated_at` and, on creation, `created_at`. Writers must not set them, except to correct a
    `created_at` that lies in the future.
    """

    object: StoredObject


class DeleteObject(msgspec.Struct, frozen=True, gc=False):
    """Deletes an object, which must still be at the version that `object` carries."""

    object: StoredObject


Change = PutObject | DeleteObject


class ObjectChange(msgspec.Struct, frozen=True, gc=False):
    """Describes how a commit changed one object. `before` is None on creation, and `after` is None on deletion.

    `object` is set to the latest of the two. It is a field because watchers read it dozens of times per change.
    """

    before: StoredObject | None
    after: StoredObject | None
    object: StoredObject = cast(StoredObject, None)

    def __post_init__(self) -> None:
        force_setattr(self, "object", self.before if self.after is None else self.after)

    def as_tasks(self) -> tuple[Task | None, Task | None]:
        """Return `before` and `after`, for a caller that has checked that `object` is a task."""
        return self.before, self.after  # type: ignore[return-value]


class CommitEvent(msgspec.Struct, frozen=True, gc=False):
    """Lists the changes made by one commit.

    `kinds` is set to the types of the changed objects, so that a watcher can skip thousands of task changes in one step.
    """

    revision: int
    changes: tuple[ObjectChange, ...]
    kinds: frozenset[type] = frozenset()

    def __post_init__(self) -> None:
        force_setattr(self, "kinds", frozenset({type(change.object) for change in self.changes}))


class StoreView(Protocol):
    """Reads the state at one revision. Objects are immutable, and a view stays consistent until its reader awaits."""

    @property
    def revision(self) -> int: ...

    @property
    def now(self) -> datetime: ...

    def get(self, kind: type[T], id: str) -> T | None: ...

    def all(self, kind: type[T]) -> Iterable[T]: ...

    def find(self, kind: type[T], index: str, key: str) -> Sequence[T]:
        """Return the objects that have `key` in `index`, oldest first.

        The indices of each kind are:

        * All except Task, ListedHostname and the Registry* kinds below: "name" (case-insensitive, except for VolumePlacement).
        * Node: "hostname", "state", "role", "volume" (names of its volumes), "taken" (published ports that other processes
          hold, as "80/tcp"), "http_port" and "https_port" (of its proxy), "ingress_error" ("true" if its firewall, its proxy or a
          route has an error), "overdue" ("true" if it has overdue duties), "silent" ("true" if it is down or cut off).
        * Task: "service", "node", "slot", "state" (TaskState values), "phase" (see `task_phase_index_keys`). A
          slot key is f"{service_id}.{slot}", or f"{service_id}.{node_id}" for a global service. Job tasks are also indexed
          with the suffix f".{iteration}".
        * Service, Task and Node (through attached containers and its own attachments): "network" (network IDs), "address"
          (allocated addresses, as "10.0.1.2/24").
        * Service: "static_address" (the addresses that its spec requests, see `static_address_key`).
        * Service: "routes" ("any" if it declares a route, "with files" if one refers to a secret or config, and "listing" if one
          has a `hostnames_from` that takes effect).
        * ListedHostname: "service", "hostname", "wildcard" (the one that covers it), "ignored" (its service's ID).
        * WebCertificate: "hostname", "origin" ("listed" or "declared"), "issued_domain" (its registered domain, once it has a
          chain), "listed_problem" ("true" if a served listed name has no working order).
        * Service: "login_host" (the hostnames in its routes' `forward_auth`).
        * Network: "ingress" ("true" for the ingress network, whatever its name).
        * Task: "image_wait" (the IDs of the nodes that pull its image for a drain),
          "exclusive" ("live", "retired", "leased" or "service:<id>").
        * Task: "secret", "config" (IDs that its own spec references).
        * Service: "depends_on" (lowercase full names), "port" (claimed ports, as "80/tcp"), "volume" (mounted names, "{{" for
          templates), "web" ("shop.example.com/api"), "host" and "redirect" (route hostnames), "stack" (its stack label),
          "scale" (see `scale_key`), "container_name" ("postgres", or "shop-db-*" if a compose service sets none).
        * Service: "numbered_name" and "yields_to" (names that two stacks may both have, see manager/state/services/network_names.py).
        * Service: "uses", "past_uses" and "rollback" (resources of the current spec, past templates and the previous spec).
          Stack: "rollback" (resources of all revisions), "git_secret" (its name). Only manager/state/references.py interprets these.
        * Service, Network, Secret and Config: "pending_delete" ("true").
        * RegistryTag, RegistryManifest and RegistryBlob: "repository".
        * RegistryTag: "manifest". RegistryManifest: "names" (referenced blobs and manifests), "subject".
          `repository_object_id` builds these keys.
        * RegistryManifest and RegistryBlob: "digest", "content".
        * RegistryContent: "node" (desired and actual holders), "count" (number of desired holders).
        * VolumePlacement: "primary", "node" (nodes that have, had or will have the data), "short" ("true" if replicas are missing),
          "lost" ("true" if a data loss is unacknowledged), "owner" (the service ID of an anonymous volume).
        * SlotPin: "service" (its name), "stack", "node". Node: "anonymous_volume" (service names).
        * Service: "former" (the IDs in `former_services`).
        * Service: "loopback" (its stack, if it publishes a port on a loopback address), "docker_socket" (its stack, if it
          mounts Docker's socket), "host_monitor" (its stack, if it mounts `/`, `/proc` or `/var/run`).
        * Service: "namespace_owner" (the lowercase names of its sidecar owners), "sidecar_stack" (its stack, if it has any).
        * Service and SlotPin: "host_path" (see manager/store/host_path_keys.py).
        """

    def latest(self, kind: type[T], index: str, key: str) -> Iterator[T]:
        """Iterate lazily over the objects that have `key` in `index`, most recently indexed first."""

    def count(self, kind: type[T]) -> int: ...

    def sizes(self, kind: type[T], index: str) -> Mapping[str, int]:
        """Return the number of objects under each key of an index, without reading the objects."""

    def size(self, kind: type[T], index: str, key: str) -> int:
        """Return the number of objects under one key, in constant time."""


class Store(Protocol):
    """Holds the whole cluster state in memory on every manager, backed by a durable, ordered `ConsensusLog`."""

    def view(self) -> StoreView: ...

    def frozen_view(self) -> StoreView:
        """Return a view that later commits do not affect, so that another thread can read it. This copies every index."""

    async def commit(self, changes: Sequence[Change], *, leading: bool = False, record: bytes = b"") -> int:
        """Commit the changes atomically and return the new revision.

        With `leading`, commit only within this manager's current leadership term (see `ConsensusLog.propose`). `record` is added to
        the audit trail.

        Raises VersionConflict, with nothing changed, if an object was modified since it was read or a name is taken. Raises
        Unavailable without a quorum and NoSpace if the disk is full; in both cases the changes may still commit later.
        """

    def watch(self, kinds: Collection[type] | None = None) -> AsyncIterator[CommitEvent]:
        """Stream an event for every commit after this call, in order and exactly once.

        With `kinds`, skip the commits that change no object of these types.
        """

    def audit_entries(self, after: int = 0) -> Sequence[AuditEntry]:
        """Return the audit entries of the commits after revision `after`, oldest first."""

    async def barrier(self) -> None:
        """Wait until the view includes everything that any manager committed before the call. Raises Unavailable."""

    async def check_available(self, timeout: float) -> None:
        """Act like `barrier`, but raise the backend's error within `timeout` seconds if changes cannot be committed."""

    def is_leader(self) -> bool: ...

    def term(self) -> int:
        """Return a number unique to the current leadership term, or 0 if this manager is not the leader."""

    async def confirm_leadership(self) -> int:
        """Confirm with a quorum that this manager was the leader at some point after the call, and return the term. Raises Unavailable."""

    async def wait_for_leadership(self, wanted: bool) -> None:
        """Wait until `is_leader()` equals `wanted`."""
