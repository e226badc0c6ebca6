"""Runs the code that derives serialized names from Python names or from tables, and reports the names that it produces."""

import io
import json
import os
import subprocess
import sys
import tarfile
from base64 import urlsafe_b64decode
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import MagicMock

import msgspec
from msgspec.structs import fields, replace

from cli.commands.cluster import verify
from common.api.metrics import MetricsPage
from common.auth import route_policy
from common.errors import NotFound
from common.model import EPOCH, Config, Network, Node, Secret, Service, Task
from common.model.node_features import FEATURES_FOR_0_8_MANAGERS
from common.protocol import wire
from common.protocol.assignment_journal import merge_assignments
from common.template.functions import DOCKER_FUNCTIONS
from manager.api.status import events, watch
from manager.metrics import MetricsEndpoint
from manager.stacks.removal import teardown
from manager.state import lookup
from manager.state.access import audit
from manager.store import codec
from manager.store.base import CommitEvent, DeleteObject, ObjectChange, PutObject
from manager.store.etcd.keys import EtcdKeyLayout, etcd_part_key
from manager.store.tables import ObjectTables
from manager.store.unknown_fields import PreservedUnknownFields
from manager.store.view import LiveStoreView
from shoal import settings
from tests.unit.formats.catalog import STORED
from worker.images.distribution.credentials import RegistryCredentials, encode_auth_header

_REPOSITORY = Path(__file__).parents[3]


def _create_minimal(kind: Any) -> Any:
    """Returns an instance with only its required fields set."""
    if kind is str:
        return "x"
    if not issubclass(kind, msgspec.Struct):
        return kind()
    return kind(**{field.name: _create_minimal(field.type) for field in fields(kind) if field.required})


def _create_view(*objects: Any) -> LiveStoreView:
    tables = ObjectTables()
    for stored in objects:
        tables.set(None, stored)
    return LiveStoreView(tables, EPOCH)


def _list_log_kinds() -> Iterator[str]:
    for name, kind in STORED.items():
        stored = _create_minimal(kind)
        entry = codec.encode_transaction([PutObject(stored), DeleteObject(stored)], EPOCH, PreservedUnknownFields())
        snapshot = codec.encode_snapshot(1, [stored], PreservedUnknownFields())
        put, delete = msgspec.msgpack.decode(entry)[1]
        ((snapshot_kind, raw),) = msgspec.msgpack.decode(snapshot)[1]
        yield f"{name}: put {put[0]}, delete {delete[0]}, snapshot {snapshot_kind}"
        assert codec.decode_transaction(entry).edits[0].object == stored
        assert codec.decode_snapshot(snapshot).objects[0][0] == stored
        assert verify._decode_object(snapshot_kind, msgspec.Raw(msgspec.msgpack.encode(raw))) == stored


def _list_api_kinds() -> Iterator[str]:
    view = _create_view()
    for name, kind in STORED.items():
        stored = _create_minimal(kind)
        if touched := audit._describe_change(view, PutObject(stored)):
            yield f"{name}: audit record {touched.kind}"
        if kind in events.EVENT_KINDS:
            yield f"{name}: event {events._build_event(stored, 'update', {})['Type']}"
        if kind in (Node, Service, Task):
            for key in watch.summarize_store_commit(view, CommitEvent(1, (ObjectChange(stored, None),)), {}, {})[
                "gone"
            ]:
                yield f"{name}: watch {key}"
        if kind in (Node, Service, Task, Network, Secret, Config):
            try:
                lookup.require_object(view, kind, "x")
            except NotFound as error:  # Docker clients match this message
                yield f"{name}: error {error.message}"
        if kind in (Network, Secret, Config):
            member = replace(stored, spec=replace(stored.spec, name="x", labels={"com.docker.stack.namespace": "x"}))
            for step in teardown.plan_stack_removal(_create_view(member), "x")[1]:
                yield f"{name}: plan step {step.kind}"


def _list_store_metrics() -> Iterator[str]:
    page = MetricsPage("shoal_")
    MetricsEndpoint._add_cluster_metrics(MagicMock(), page, _create_view())
    return (line.split()[0] for line in page.render().decode().splitlines() if "{" in line)


def _list_removable_assignments() -> Iterator[str]:
    """Yields the keys of `Incremental.removed` on which a worker acts."""
    for field in fields(wire.Assignments):
        message = wire.Incremental(sequence=1, removed={field.encode_name: ["x"]})
        if merge_assignments(wire.Assignments(**{field.name: {"x": None}}), message) == wire.Assignments():
            yield field.encode_name


def _list_etcd_keys() -> Iterator[str]:
    keys = EtcdKeyLayout("PREFIX")
    named = {
        "all keys": keys.all,
        "log": keys.log,
        "entry": keys.entry_key(26, b"NAME"),
        "entry part": etcd_part_key(keys.entry_parts_prefix(26, b"NAME"), 3),
        "snapshot pointer": keys.pointer,
        "snapshot part": etcd_part_key(keys.snapshot_prefix("ID"), 3),
        "head": keys.head,
        "election": keys.election,
        "members": keys.members,
    }
    return (f"{name}: {key.decode()}" for name, key in named.items())


def _list_registry_auth_keys() -> Iterable[str]:
    credentials = RegistryCredentials(**{field.name: "x" for field in fields(RegistryCredentials)})
    return json.loads(urlsafe_b64decode(encode_auth_header(credentials)))


def _list_environment_variables() -> Iterator[str]:
    environment = MagicMock()
    environment.get.return_value = None
    settings._from_environment(environment)
    return (call.args[0] for call in environment.get.call_args_list)


def _run_child(module: str, job: dict[str, Any], stdin: bytes) -> list[dict[str, Any]]:
    command = [sys.executable, "-m", module, json.dumps({**job, "parent": os.getpid()})]
    result = subprocess.run(command, input=stdin, capture_output=True, cwd=_REPOSITORY, check=False)
    assert result.returncode == 0, f"{module} rejected a job of a released daemon: {result.stdout + result.stderr!r}"
    return [json.loads(line) for line in result.stdout.splitlines()]


def _list_child_response_keys() -> Iterator[str]:
    """Starts children the way a released daemon does. Their responses are built from the fields of named tuples."""
    with TemporaryDirectory() as directory:
        archive = io.BytesIO()
        tarfile.open(fileobj=archive, mode="w").close()
        job = {"do": "layer", "folder": f"{directory}/diff", "blob": f"{directory}/blob", "form": "files"}
        (response,) = _run_child("worker.images.child", job | {"max_bytes": 1 << 20}, archive.getvalue())
        yield from (f"layer: {key}" for key in response["ok"])

        job = {"do": "scan", "folder": f"{directory}/diff", "room": directory, "index": f"{directory}/index"}
        job |= {"snapshot": "new", "bases": {}, "manifests": {}, "absent": [], "shadows": None}
        job |= {"reshares": False, "timeless": False, "awaited": False}
        order = json.dumps({"urgent": False}).encode()
        for response in _run_child("worker.storage.replication.child", job, order):
            yield from (f"survey: {key}" for key in response.get("seen", ()))


PROBES: dict[str, Callable[[], Iterable[str]]] = {
    "object kinds in the log and in backups": _list_log_kinds,
    "object kinds in the API": _list_api_kinds,
    "label values of store metrics": _list_store_metrics,
    "feature strings": lambda: FEATURES_FOR_0_8_MANAGERS,
    "kinds of removed assignments": _list_removable_assignments,
    "etcd keys": _list_etcd_keys,
    "Engine API routes": lambda: route_policy.ROUTE_POLICY,
    "X-Registry-Auth keys": _list_registry_auth_keys,
    "environment variables of settings": _list_environment_variables,
    "template functions": lambda: DOCKER_FUNCTIONS,
    "responses of child processes": _list_child_response_keys,
}
