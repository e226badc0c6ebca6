"""The store's boundary: what loops, API and dispatcher see of the cluster's state.

Truth is one store: read it by a View, change it by a transaction (a list of Changes that commits as one or fails as
one).
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Protocol, TypeVar, get_args

import msgspec

from common.model import (
    BackupTarget,
    Cluster,
    Config,
    Network,
    Node,
    Receiver,
    RegistryAccount,
    RegistryBlob,
    RegistryContent,
    RegistryManifest,
    RegistryTag,
    Secret,
    Service,
    Stack,
    Task,
    User,
    Volume,
    VolumeHome,
    WebCertificate,
)
from manager.store.trail import AuditEntry

RegistryObject = RegistryTag | RegistryManifest | RegistryBlob | RegistryContent
ExtensionObject = Stack | User | Receiver | WebCertificate | VolumeHome | BackupTarget | RegistryAccount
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
    Receiver,
    WebCertificate,
    VolumeHome,
    BackupTarget,
    RegistryAccount,
    RegistryTag,
    RegistryManifest,
    RegistryBlob,
    RegistryContent,
)


class Put(msgspec.Struct, frozen=True, gc=False):
    """Create or replace one object. `object.version.index` is the version that the writer saw, 0 for a new object.

    The commit stamps the new version and `updated_at` (`created_at` too on creation); a writer leaves them alone.
    """

    object: StoredObject


class Delete(msgspec.Struct, frozen=True, gc=False):
    """Remove the object, which must be at the version that `object` carries."""

    object: StoredObject


Change = Put | Delete


class ObjectChange(msgspec.Struct, frozen=True, gc=False):
    """One object's part in a commit: `before` None on creation, `after` None on removal."""

    before: StoredObject | None
    after: StoredObject | None

    @property
    def object(self) -> StoredObject:
        found = self.before if self.after is None else self.after
        assert found is not None
        return found


class Event(msgspec.Struct, frozen=True, gc=False):
    """One commit: all that it changed, at one revision."""

    revision: int
    changes: tuple[ObjectChange, ...]


class View(Protocol):
    """The state at one revision. Objects are immutable; a view is consistent as long as its reader does not await."""

    @property
    def revision(self) -> int: ...

    @property
    def now(self) -> datetime: ...

    def get(self, kind: type[T], id: str) -> T | None: ...

    def all(self, kind: type[T]) -> Iterable[T]: ...

    def find(self, kind: type[T], index: str, key: str) -> Sequence[T]:
        """Objects by index, oldest first.

        All but Task and the registry's: "name" (case-insensitive, but of VolumeHome). Node: "hostname", "state", "volume" (names
        that it has), "taken" (published ports that other programs have there, "80/tcp"). Task: "service", "node", "slot", "desired"
        and "state" (TaskState values), "phase" (indices.phase_keys). Service, Task and Node (by its guests and its own
        attachments): "network" (network ids). Service and Task: "secret", "config" (ids that the present spec refers to). Service:
        "depends_on" (full names in lower case), "port" (that it claims, "80/tcp"), "volume" (names that its tasks mount, "{{" for
        templates), "web" ("shop.example.com/api"), "stack" (the name in its label), "held" (ids of secrets and configs in any spec
        that its tasks may run or return to). Service, Network, Secret and Config: "pending_delete" ("true"). A slot is
        f"{service_id}.{slot}", of a global service f"{service_id}.{node_id}"; a job's tasks are also found by that and
        f".{iteration}". RegistryTag, RegistryManifest and RegistryBlob:
        "repository". RegistryTag: "manifest". RegistryManifest: "names" (blobs and manifests) and "subject", all by
        in_repository(). RegistryManifest and RegistryBlob: "digest" and "content". RegistryContent: "node" (wanted or a holder) and
        "count" (of those wanted). VolumeHome: "node" (ids of those with the data, or that had or are to have it) and "short"
        ("true": copies are missing).
        """

    def latest(self, kind: type[T], index: str, key: str) -> Iterator[T]:
        """The same, those first that came to the key last. Nothing is done for those that nobody asks for."""

    def count(self, kind: type[T]) -> int: ...

    def sizes(self, kind: type[T], index: str) -> Mapping[str, int]:
        """How many objects each key of an index has, without looking at any of them."""

    def size(self, kind: type[T], index: str, key: str) -> int:
        """The same of one key: constant work."""


class Store(Protocol):
    """What every manager holds: the whole state in memory over a durable, ordered Log."""

    def view(self) -> View: ...

    async def commit(self, changes: Sequence[Change], *, leading: bool = False, record: bytes = b"") -> int:
        """Commit as one; return the new revision. `leading`: only as the leader that this manager is now (see Log). `record` is what
        the audit trail keeps of it.

        Raises VersionConflict (an object changed since it was read, or a name is taken) with nothing changed, and
        Unavailable where no quorum answers, NoSpace where the disk is full: the changes may still commit later.
        """

    def watch(self) -> AsyncIterator[Event]:
        """Events of all commits after this call, in order, each exactly once."""

    def audit_entries(self, after: int = 0) -> Sequence[AuditEntry]:
        """The audit trail's records of commits after a revision, oldest first."""

    async def barrier(self) -> None:
        """Return once the view holds everything that any manager committed before the call. Raises Unavailable."""

    def is_leader(self) -> bool: ...

    def term(self) -> int:
        """A number that this leadership has alone; 0 where this manager does not lead."""

    async def confirm_leadership(self) -> int:
        """The term in which this manager surely led at some moment after the call, as a quorum says. Raises Unavailable."""

    async def wait_for_leadership(self, wanted: bool) -> None:
        """Return once `is_leader()` is `wanted`."""
