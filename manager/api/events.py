"""Streams cluster events in Docker's format, as JSON lines that each worker merges into its own event stream."""

from __future__ import annotations

import time
from collections.abc import AsyncGenerator, Iterator
from typing import Any

import msgspec
from aiohttp import web

from common.api import http
from common.model import Config, Network, Node, RegistryAccount, Secret, Service, Task, User, VolumeHome, WebCertificate
from common.model.service import ScalingStatus
from manager.api.context import Endpoints
from manager.state.canary import awaits_approval
from manager.state.lookup import node_name, object_names
from manager.state.runs import COMPLETE, FAILED
from manager.store.base import ObjectChange, StoredObject, View

EVENT_KINDS = (Service, Node, Secret, Config, Network, User, WebCertificate, VolumeHome, RegistryAccount)
# Other kinds use their lowercase class name as the event type.
_EVENT_TYPES: dict[type[Any], str] = {WebCertificate: "certificate", VolumeHome: "volume", RegistryAccount: "registry"}


class EventsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get("/shoal/v1/events", self.stream)]

    async def stream(self, request: web.Request) -> web.StreamResponse:
        return await http.stream_response(request, self._stream_events(), "application/json")

    async def _stream_events(self) -> AsyncGenerator[bytes, None]:
        async for event in self._context.store.watch():
            for changed in event.changes:
                for line in (*change_events(changed), *rebalance_events(self._context.store.view(), changed)):
                    yield msgspec.json.encode(line) + b"\n"


def change_events(changed: ObjectChange) -> Iterator[dict[str, Any]]:
    """Yield the event for a store change, unless only internal fields changed."""
    subject = changed.object
    if not isinstance(subject, EVENT_KINDS) or (
        isinstance(subject, VolumeHome) and None in (changed.before, changed.after)
    ):
        return  # nodes report volume creation and removal
    action = "create" if changed.before is None else "remove" if changed.after is None else "update"
    attributes = {"name": next(filter(None, object_names(subject)), "")}
    if action == "update":
        found = _update_attributes(changed.before, changed.after)
        if not found:
            return
        attributes |= found
    yield _build_event(subject, action, attributes)


def rebalance_events(view: View, changed: ObjectChange) -> Iterator[dict[str, Any]]:
    """Yield a service event when a task starts to move to another node."""
    task = changed.after
    if changed.before is not None or not isinstance(task, Task) or not task.replaces:
        return
    service, old = view.get(Service, task.service_id), view.get(Task, task.replaces)
    source, target = (view.get(Node, old.node_id) if old else None), view.get(Node, task.node_id)
    if service and source and target:
        text = f"{service.spec.name}.{task.slot} from {node_name(source)} to {node_name(target)}"
        yield _build_event(service, "update", {"name": service.spec.name, "rebalance": text})


def _build_event(subject: StoredObject, action: str, attributes: dict[str, str]) -> dict[str, Any]:
    now = time.time_ns()
    return {
        "Type": _EVENT_TYPES.get(type(subject), type(subject).__name__.lower()),
        "Action": action,
        "Actor": {"ID": subject.id, "Attributes": attributes},
        "scope": "swarm",
        "time": now // 1_000_000_000,
        "timeNano": now,
    }


def _update_attributes(before: Any, after: Any) -> dict[str, str]:
    """Return the old and new values of an update, named like Docker's event attributes."""
    found: dict[str, str] = {}
    match after:
        case Service():
            _add_if_changed(found, "replicas", _replicas(before), _replicas(after))
            if text := _autoscale_message(before, after):
                found["autoscale"] = text
            _add_if_changed(found, "image", _image(before), _image(after))
            _add_if_changed(found, "updatestate", _update_state(before), _update_state(after))
            _add_if_changed(found, "approval", *("awaited" if awaits_approval(one) else "" for one in (before, after)))
            found |= _job_run_attributes(before, after)
        case Node():
            _add_if_changed(found, "state", before.status.state, after.status.state)
            _add_if_changed(found, "availability", before.spec.availability, after.spec.availability)
            _add_if_changed(found, "role", before.spec.role, after.spec.role)
            _add_if_changed(found, "web", before.description.web, after.description.web)
        case VolumeHome():
            _add_if_changed(found, "home", before.node_id, after.node_id)
            _add_if_changed(found, "moving", before.moving, after.moving)
            _add_if_changed(found, "note", before.note, after.note)
            return found
        case RegistryAccount():
            _add_if_changed(found, "state", *("failing" if one.trouble else "ok" for one in (before, after)))
        case WebCertificate():
            _add_if_changed(found, "until", *(f"{one.until:%Y-%m-%d}" if one.chain else "" for one in (before, after)))
            _add_if_changed(found, "trouble", before.trouble, after.trouble)
    return found or ({"spec": "changed"} if before.spec != after.spec else {})


def _add_if_changed(found: dict[str, str], name: str, old: str, new: str) -> None:
    if old != new:
        found |= {f"{name}.new": new, f"{name}.old": old} if old else {f"{name}.new": new}


def _replicas(service: Service) -> str:
    mode = service.spec.mode.replicated
    return "" if mode is None or mode.replicas is None else str(mode.replicas)


def _autoscale_message(before: Service, after: Service) -> str:
    """Return the reason for a new autoscaling decision, or a new autoscaling error; otherwise ""."""
    old, new = before.scaling or ScalingStatus(), after.scaling or ScalingStatus()
    return new.why if new.at != old.at else new.trouble if new.trouble != old.trouble else ""


def _image(service: Service) -> str:
    container = service.spec.task_template.container_spec
    return container.image if container else ""


def _job_run_attributes(before: Service, after: Service) -> dict[str, str]:
    """Return the event attributes of the latest job run that started or finished."""
    known = before.job_status.runs if before.job_status else []
    news = [run for run in (after.job_status.runs if after.job_status else ()) if run not in known]
    if not news:
        return {}
    run = news[-1]
    ended = {"exitcode": str(run.exit_code)} if run.state in (COMPLETE, FAILED) else {}
    return {"run": str(run.number), "runstate": run.state, **ended}


def _update_state(service: Service) -> str:
    return service.update_status.state if service.update_status else ""
