"""Builds audit records, which list the caller and the objects that a request changed or accessed.

They contain field names, but never values.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextvars import ContextVar
from datetime import UTC, datetime
from typing import Any

import msgspec

from common.auth import caller
from common.compose.variables import variable_key
from common.model import (
    Node,
    RegistryTag,
    Secret,
    Service,
    StackVariables,
    Volume,
)
from common.model.kinds import STORED_KINDS, kind_noun
from common.protocol.access_audit import UserAccess
from common.responses.cluster import AuditedObjectJson, AuditRecordJson
from manager.state.lookup import node_name
from manager.store.audit_trail import AuditEntry
from manager.store.base import Change, DeleteObject, StoredObject, StoreView
from manager.store.indices import object_name, referenced_secret_ids

MAX_OBJECTS = 50  # per record
MAX_FIELDS = 20  # per object
MAX_TEXT_LENGTH = 200  # characters in a name or an action
_action: ContextVar[str] = ContextVar("action", default="")


class AuditedObject(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Describes one affected object. `action` is create, update, remove, use (of an existing secret), or that of an Access.

    `fields` lists the updated fields by their API names.
    """

    kind: str
    id: str
    name: str
    action: str
    fields: Sequence[str] = ()


class AuditRecord(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Describes one request. `user` and `address` come from common/auth/caller.py, and `omitted` counts the objects left out.
    `node` is the ID of the manager that served the request. `host` is its name, in case the node is removed later. Older releases
    ignore trailing fields. `accessed_at` is set for an access, which its node reports afterward; `node` is then that node.
    """

    user: str
    role: str
    address: str
    node: str
    action: str
    objects: Sequence[AuditedObject] = ()
    omitted: int = 0
    host: str = ""
    accessed_at: datetime | None = None


_decode = msgspec.msgpack.Decoder(AuditRecord).decode


def set_audit_action(action: str) -> None:
    _action.set(action)


def encode_audit_record(view: StoreView, changes: Iterable[Change], node_id: str) -> bytes:
    """Encode the audit record for `changes`. Return b"" if a daemon made them or no audited field changed."""
    identity = caller.current_caller()
    if identity == caller.DAEMON:
        return b""
    objects = [
        audited
        for change in changes
        for audited in (_describe_change(view, change), *_newly_used_secrets(view, change))
        if audited
    ]
    if not objects:
        return b""
    origin = identity.name[:MAX_TEXT_LENGTH], identity.role, identity.address, node_id, _action.get()[:MAX_TEXT_LENGTH]
    host = _host_name(view, node_id)
    return msgspec.msgpack.encode(AuditRecord(*origin, objects[:MAX_OBJECTS], max(len(objects) - MAX_OBJECTS, 0), host))


def encode_access_record(view: StoreView, reported: UserAccess, node_id: str) -> bytes:
    """Encode the audit record for an access on a node, which is trusted with neither the sizes nor the time."""
    access = reported.access
    accessed = AuditedObject(
        kind=access.kind[:MAX_TEXT_LENGTH],
        id=access.id[:MAX_TEXT_LENGTH],
        name=access.name[:MAX_TEXT_LENGTH],
        action=access.action[:MAX_TEXT_LENGTH],
        fields=[access.detail[:MAX_TEXT_LENGTH]] if access.detail else [],
    )
    record = AuditRecord(
        user=reported.user[:MAX_TEXT_LENGTH],
        role=reported.role,
        address=reported.address[:MAX_TEXT_LENGTH],
        node=node_id,
        action=reported.request[:MAX_TEXT_LENGTH],
        objects=[accessed],
        host=_host_name(view, node_id),
        accessed_at=datetime.fromtimestamp(min(max(reported.at, 0), view.now.timestamp()), UTC),
    )
    return msgspec.msgpack.encode(record)


def _host_name(view: StoreView, node_id: str) -> str:
    node = view.get(Node, node_id)
    return node_name(node)[:MAX_TEXT_LENGTH] if node else ""


def audit_entry_time(entry: AuditEntry) -> datetime:
    return _decode(entry.record).accessed_at or entry.at


def format_audit_entry(view: StoreView, entry: AuditEntry) -> AuditRecordJson:
    record = _decode(entry.record)
    node = view.get(Node, record.node)
    objects: list[AuditedObjectJson] = [
        {"Kind": item.kind, "ID": item.id, "Name": item.name, "Action": item.action, "Fields": item.fields}
        for item in record.objects
    ]
    return {
        "Revision": entry.revision,
        "Time": _format_time(record.accessed_at or entry.at),
        "User": record.user,
        "Role": record.role,
        "Address": record.address,
        "Node": node_name(node) if node else record.host or record.node,
        "Action": record.action,
        "Objects": objects,
        "More": record.omitted,
    }


def _format_time(at: datetime) -> str:
    return at.isoformat(timespec="microseconds").replace("+00:00", "Z")


def _describe_change(view: StoreView, change: Change) -> AuditedObject | None:
    after: Any = change.object
    kind: type[Any] = type(after)
    audited = STORED_KINDS[kind].audited
    if not audited:
        return None
    before = view.get(kind, after.id)
    action, fields = "update", []
    if isinstance(change, DeleteObject) or _is_marked_for_deletion(before, after):
        action = "remove"
    elif before is None:
        action = "create"
    elif not (fields := [*_changed_fields(before, after, audited)]):
        return None
    fields = _changed_variables(before, change) if kind is StackVariables else fields[:MAX_FIELDS]
    name = _display_name(after)[:MAX_TEXT_LENGTH]
    return AuditedObject(
        "image" if kind is RegistryTag else kind_noun(kind),
        after.id[:MAX_TEXT_LENGTH],
        name,
        action,
        fields,
    )


def _changed_variables(before: StackVariables | None, change: Change) -> list[str]:
    """Return the names of all variables that are set or unset, and the strict setting if it changes."""
    assert isinstance(change.object, StackVariables)
    old = before.variables if before else []
    new = [] if isinstance(change, DeleteObject) else change.object.variables
    names = sorted({variable_key(variable.file, variable.name) for variable in {*old} ^ {*new}})

    was_lenient = before is not None and before.is_lenient
    is_lenient = change.object.is_lenient and not isinstance(change, DeleteObject)
    if is_lenient != was_lenient:
        names.append("strict: on" if was_lenient else "strict: off")
    return names


def _newly_used_secrets(view: StoreView, change: Change) -> Iterator[AuditedObject]:
    """Yield the existing secrets to which a service gains access."""
    if not isinstance(change.object, Service) or isinstance(change, DeleteObject):
        return
    before = view.get(Service, change.object.id)
    old_ids = {*referenced_secret_ids(before.spec.task_template)} if before else set()
    for id in referenced_secret_ids(change.object.spec.task_template):
        if id not in old_ids and (secret := view.get(Secret, id)):
            yield AuditedObject("secret", id, secret.spec.name[:MAX_TEXT_LENGTH], "use")


def _is_marked_for_deletion(before: StoredObject | None, after: StoredObject) -> bool:
    """Return whether the change marks the object for deferred deletion. A Volume is stored only while it is being deleted."""
    return isinstance(after, Volume) or (getattr(after, "pending_delete", False) and not _is_pending_delete(before))


def _is_pending_delete(object: StoredObject | None) -> bool:
    return bool(getattr(object, "pending_delete", False))


def _display_name(object: Any) -> str:
    match object:
        case Node():
            return node_name(object)
        case RegistryTag():
            return f"{object.repository}:{object.tag}"
    return object_name(object)


def _changed_fields(before: object, after: object, names: Iterable[str]) -> Iterator[str]:
    """Yield the paths of the fields that differ, omitting the `spec` prefix."""
    for name in names:
        yield from _diff_paths(
            getattr(before, name), getattr(after, name), "" if name == "spec" else _api_field_name(after, name)
        )


def _api_field_name(object: Any, name: str) -> str:
    return str(object.__struct_encode_fields__[object.__struct_fields__.index(name)])


def _diff_paths(before: Any, after: Any, path: str) -> Iterator[str]:
    if before == after:
        return
    if not isinstance(after, msgspec.Struct) or type(before) is not type(after):
        yield path
        return
    for name, api_name in zip(after.__struct_fields__, after.__struct_encode_fields__, strict=True):
        yield from _diff_paths(getattr(before, name), getattr(after, name), f"{path}.{api_name}" if path else api_name)
