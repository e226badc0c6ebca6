"""Streams cluster events in Docker's format, as JSON lines that each worker merges into its own event stream."""

from __future__ import annotations

import time
from collections.abc import AsyncGenerator, Iterator
from typing import Any

import msgspec
from aiohttp import web

from common.api import http
from common.model import (
    EPOCH,
    ClusterCredentials,
    Node,
    Service,
    Task,
    VolumePlacement,
    WebCertificate,
)
from common.model.kinds import STORED_KINDS
from common.model.service import ScalingStatus
from manager.api.base import Endpoints
from manager.state.lookup import node_name, object_names
from manager.state.tasks.canary import awaits_approval
from manager.state.tasks.runs import COMPLETE, FAILED
from manager.store.base import ObjectChange, StoredObject, StoreView

EVENT_KINDS = tuple(kind for kind, declared in STORED_KINDS.items() if declared.event_type)


class EventsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get("/shoal/v1/events", self.stream)]

    async def stream(self, request: web.Request) -> web.StreamResponse:
        return await http.stream_response(request, self._stream_events(), "application/json")

    async def _stream_events(self) -> AsyncGenerator[bytes, None]:
        async for event in self._context.store.watch():
            for change in event.changes:
                for line in (*events_for_store_change(change), *rebalance_events(self._context.store.view(), change)):
                    yield msgspec.json.encode(line) + b"\n"


def events_for_store_change(change: ObjectChange) -> Iterator[dict[str, Any]]:
    """Yield the event for a store change, unless only internal fields changed."""
    subject = change.object
    if not isinstance(subject, EVENT_KINDS) or (
        isinstance(subject, VolumePlacement) and None in (change.before, change.after)
    ):
        return  # nodes report volume creation and removal
    action = "create" if change.before is None else "remove" if change.after is None else "update"
    attributes = {"name": next(filter(None, object_names(subject)), "")}
    if action == "update":
        updated = _update_attributes(change.before, change.after)
        if not updated:
            return
        attributes |= updated
    yield _build_event(subject, action, attributes)


def rebalance_events(view: StoreView, change: ObjectChange) -> Iterator[dict[str, Any]]:
    """Yield a service event when a task starts to move to another node."""
    task = change.after
    if change.before is not None or not isinstance(task, Task) or not task.replaces:
        return
    service, old = view.get(Service, task.service_id), view.get(Task, task.replaces)
    source, target = (view.get(Node, old.node_id) if old else None), view.get(Node, task.node_id)
    if service and source and target:
        text = f"{service.spec.name}.{task.slot} from {node_name(source)} to {node_name(target)}"
        yield _build_event(service, "update", {"name": service.spec.name, "rebalance": text})


def _build_event(subject: StoredObject, action: str, attributes: dict[str, str]) -> dict[str, Any]:
    now = time.time_ns()
    return {
        "Type": STORED_KINDS[type(subject)].event_type,
        "Action": action,
        "Actor": {"ID": subject.id, "Attributes": attributes},
        "scope": "swarm",
        "time": now // 1_000_000_000,
        "timeNano": now,
    }


def _update_attributes(before: Any, after: Any) -> dict[str, str]:
    """Return the old and new values of an update, named like Docker's event attributes."""
    attrs: dict[str, str] = {}
    match after:
        case Service():
            _add_if_changed(attrs, "replicas", _replicas(before), _replicas(after))
            if text := _autoscale_message(before, after):
                attrs["autoscale"] = text
            _add_if_changed(attrs, "image", _image(before), _image(after))
            _add_if_changed(attrs, "updatestate", _update_state(before), _update_state(after))
            _add_if_changed(attrs, "approval", *("awaited" if awaits_approval(obj) else "" for obj in (before, after)))
            attrs |= _job_run_attributes(before, after)
        case Node():
            _add_if_changed(attrs, "state", before.status.state, after.status.state)
            _add_if_changed(attrs, "availability", before.spec.availability, after.spec.availability)
            _add_if_changed(attrs, "role", before.spec.role, after.spec.role)
            _add_if_changed(attrs, "web", before.description.proxy_error, after.description.proxy_error)
        case VolumePlacement():
            _add_if_changed(attrs, "home", before.primary, after.primary)
            _add_if_changed(attrs, "moving", before.move_target, after.move_target)
            _add_if_changed(attrs, "note", before.abort_reason, after.abort_reason)
            _add_if_changed(attrs, "revert", before.revert_to, after.revert_to)
            attrs |= _loss_attributes(before, after)
            return attrs
        case ClusterCredentials():
            _add_if_changed(attrs, "state", *("failing" if obj.error else "ok" for obj in (before, after)))
        case WebCertificate():
            _add_if_changed(
                attrs, "until", *(f"{obj.not_after:%Y-%m-%d}" if obj.chain else "" for obj in (before, after))
            )
            _add_if_changed(attrs, "trouble", before.error, after.error)
    return attrs or ({"spec": "changed"} if before.spec != after.spec else {})


def _add_if_changed(attrs: dict[str, str], name: str, old: str, new: str) -> None:
    if old != new:
        attrs |= {f"{name}.new": new, f"{name}.old": old} if old else {f"{name}.new": new}


def _loss_attributes(before: VolumePlacement, after: VolumePlacement) -> dict[str, str]:
    """Return the attributes of a new data loss, or of the resolution of the last one."""
    if not after.losses:
        return {"loss": "resolved"} if before.losses else {}
    loss = after.losses[-1]
    if loss in before.losses:
        return {}
    taken = {"loss.taken": f"{loss.replica_taken_at:%Y-%m-%dT%H:%M:%SZ}"} if loss.replica_taken_at != EPOCH else {}
    return {"loss": loss.cause, "loss.node": loss.node_name, **taken}


def _replicas(service: Service) -> str:
    mode = service.spec.mode.replicated
    return "" if mode is None or mode.replicas is None else str(mode.replicas)


def _autoscale_message(before: Service, after: Service) -> str:
    """Return the reason for a new autoscaling decision, or else a new autoscaling error, or else ""."""
    old, new = before.scaling or ScalingStatus(), after.scaling or ScalingStatus()
    return new.reason if new.at != old.at else new.error if new.error != old.error else ""


def _image(service: Service) -> str:
    container = service.spec.task_template.container_spec
    return container.image if container else ""


def _job_run_attributes(before: Service, after: Service) -> dict[str, str]:
    """Return the event attributes of the latest job run that started or finished."""
    old_runs = before.job_status.runs if before.job_status else []
    new_runs = [run for run in (after.job_status.runs if after.job_status else ()) if run not in old_runs]
    if not new_runs:
        return {}
    run = new_runs[-1]
    result = {"exitcode": str(run.exit_code)} if run.state in (COMPLETE, FAILED) else {}
    return {"run": str(run.iteration), "runstate": run.state, **result}


def _update_state(service: Service) -> str:
    return service.update_status.state if service.update_status else ""
