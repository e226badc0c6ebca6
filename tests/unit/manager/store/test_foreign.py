"""Tests that fields from a newer version survive this version's writes, in the log and in snapshots."""

from datetime import UTC, datetime
from typing import Any

import msgspec
from msgspec.structs import replace

from common.model import Service, ServiceSpec
from manager.store.base import DeleteObject, PutObject
from manager.store.codec import encode_transaction
from manager.store.store import StoreStateMachine
from manager.store.unknown_fields import PreservedUnknownFields

NOW = datetime(2024, 1, 1, tzinfo=UTC)
encode, decode = msgspec.msgpack.encode, msgspec.msgpack.decode


def entry_from_newer_version(version: int = 0, **changes: Any) -> bytes:
    """Return a log entry in which a newer manager writes a service with unknown fields at two depths."""
    service = Service(id="s", spec=ServiceSpec(name="web", labels={"a": "b"}))
    entry: Any = decode(encode_transaction([PutObject(service)], NOW, PreservedUnknownFields()))
    kind, id, _, object = entry[1][0]
    object |= {"Mood": "new", "Spec": object["Spec"] | {"Weather": {"sun": 1}}} | changes
    return encode([entry[0], [[kind, id, version, object]], entry[2]])


def stored_service(machine: StoreStateMachine) -> Service:
    service = machine.tables[Service].objects["s"]
    assert isinstance(service, Service)
    return service


def encoded_service(machine: StoreStateMachine, service: Service) -> Any:
    return decode(encode_transaction([PutObject(service)], NOW, machine.unknown_fields))[1][0][3]


def test_unknown_fields_are_preserved_on_update() -> None:
    machine = StoreStateMachine()
    assert machine.apply(1, entry_from_newer_version()) is None
    service = stored_service(machine)
    changed = encoded_service(machine, replace(service, spec=replace(service.spec, labels={"a": "c"})))
    assert (changed["Mood"], changed["Spec"]["Weather"], changed["Spec"]["Labels"]) == ("new", {"sun": 1}, {"a": "c"})


def test_unknown_fields_survive_repeated_writes_and_a_snapshot() -> None:
    machine = StoreStateMachine()
    machine.apply(1, entry_from_newer_version())
    for index in (2, 3):
        service = stored_service(machine)
        updated = replace(service, spec=replace(service.spec, labels={"n": str(index)}))
        assert machine.apply(index, encode_transaction([PutObject(updated)], NOW, machine.unknown_fields)) is None
    restored = StoreStateMachine()
    restored.restore(3, machine.snapshot()())
    encoded = encoded_service(restored, stored_service(restored))
    assert (encoded["Mood"], encoded["Spec"]["Weather"]) == ("new", {"sun": 1})


def test_newer_version_can_remove_its_fields() -> None:
    machine = StoreStateMachine()
    machine.apply(1, entry_from_newer_version())
    entry: Any = decode(entry_from_newer_version(version=1))
    del entry[1][0][3]["Mood"], entry[1][0][3]["Spec"]["Weather"]
    assert machine.apply(2, encode(entry)) is None
    assert "Mood" not in encoded_service(machine, stored_service(machine))


def test_unknown_fields_are_dropped_with_their_object() -> None:
    machine = StoreStateMachine()
    machine.apply(1, entry_from_newer_version())
    machine.apply(2, encode_transaction([DeleteObject(stored_service(machine))], NOW, machine.unknown_fields))
    assert machine.unknown_fields._received == {}


def test_only_existing_list_elements_keep_unknown_fields() -> None:
    unknown_fields = PreservedUnknownFields()
    raw = encode({"ID": "s", "PastTemplates": {}, "Spec": {"Name": "web", "Networks": [{"Target": "n", "Odd": 1}]}})
    service = msgspec.msgpack.decode(raw, type=Service)
    unknown_fields.capture((Service, "s"), raw, service)
    [network] = service.spec.networks
    extended = replace(service, spec=replace(service.spec, networks=[replace(network, target="m"), network]))
    encoded = unknown_fields.restore((Service, "s"), extended)
    assert encoded["Spec"]["Networks"] == [{"Target": "m"}, {"Target": "n", "Odd": 1}]


def test_nothing_is_retained_for_objects_without_unknown_fields() -> None:
    machine = StoreStateMachine()
    service = Service(id="s", spec=ServiceSpec(name="web"))
    machine.apply(1, encode_transaction([PutObject(service)], NOW, machine.unknown_fields))
    assert machine.unknown_fields._received == {}
