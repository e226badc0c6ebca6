"""Checks a service spec against those limits in common/limits.py that the request parser cannot enforce.

A service that already exceeds a limit may stay at its current size.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from common import limits
from common.errors import InvalidArgument
from common.model import Config, ContainerSpec, Node, Service, ServiceMode, ServiceSpec
from common.model.service import Placement
from common.notation.web import WEB_LABEL
from common.web.service_routes import own_traefik_labels
from manager.state.tasks.slots import desired_replicas
from manager.store.base import StoreView
from manager.store.indices import scale_key

_REDIRECT_SETTINGS = (".also", ".redirect_from", ".redirect-from")
_decode_scale_key = msgspec.json.Decoder(tuple[ServiceMode, int | None]).decode


def check_service_size(spec: ServiceSpec, old: ServiceSpec) -> None:
    """Raise InvalidArgument if the spec has too many volumes, routes or preferences. This precedes all other work on a spec."""
    for (limit, text, count), (_, _, old_count) in zip(_sizes(spec), _sizes(old), strict=True):
        if count > old_count:
            limits.check_limit(limit, count, f"service {spec.name} {text.format(count)}")
    count, old_count = (len((each.task_template.placement or Placement()).preferences) for each in (spec, old))
    if count > max(old_count, limits.MAX_PLACEMENT_PREFERENCES):
        raise InvalidArgument(
            f"service {spec.name} has {count} placement preferences, but the limit is {limits.MAX_PLACEMENT_PREFERENCES}"
        )


def _sizes(spec: ServiceSpec) -> Iterator[tuple[str, str, int]]:
    """Yield the limit's name, a description and the value for each size. Routes in labels are counted without parsing them."""
    container = spec.task_template.container_spec or ContainerSpec()
    yield "volumes", "mounts {} volumes", sum(mount.type == "volume" for mount in container.mounts)

    label_routes = len(_split_list(spec.labels.get(WEB_LABEL, "")))
    settings = {name: len(_split_list(text)) for name, text in spec.labels.items() if name.startswith(f"{WEB_LABEL}.")}
    redirects = sum(count for name, count in settings.items() if name.endswith(_REDIRECT_SETTINGS))
    traefik = own_traefik_labels(spec) if spec.traefik else {}
    matchers = (
        sum(text.count("`") + text.count('"') for name, text in traefik.items() if name.lower().endswith(".rule")) // 2
    )
    routes = sum(1 + len(route.redirect_from) for route in spec.web) + label_routes * (1 + redirects)
    yield "routes", "has {} routes and redirected hostnames", routes + matchers

    lists = (value for route in spec.web for value in msgspec.structs.astuple(route) if isinstance(value, list | dict))
    yield "long_lists", "has {} entries in its routes", sum(map(len, lists)) + label_routes * sum(settings.values())


def _split_list(text: str) -> list[str]:
    return text.replace(",", " ").split()


def check_service_limits(view: StoreView, spec: ServiceSpec, old: ServiceSpec, service_id: str) -> None:
    """Raise InvalidArgument if a spec with resolved references exceeds a limit that depends on the cluster state."""
    job = spec.mode.replicated_job
    completions = (job.total_completions or 0) if job else 0
    limits.check_limit("completions", completions, f"job {spec.name} requests {completions} completions")
    _check_error_pages(view, spec, old)
    nodes = view.count(Node)
    tasks, old_tasks = _max_tasks(scale_key(spec), nodes), _max_tasks(scale_key(old), nodes) if service_id else 0
    if service_id and tasks <= old_tasks:
        return
    total = sum(_max_tasks(key, nodes) * services for key, services in view.sizes(Service, "scale").items())
    others = total - old_tasks
    others_text = f" in addition to the {others} of other services" if others else ""
    description = f"service {spec.name} requests {tasks} tasks{others_text} in a cluster of {nodes} node{'s' if nodes > 1 else ''}"
    limits.check_limit("tasks_per_node", tasks + others, description, multiplier=max(nodes, 1))


def _max_tasks(key: str, nodes: int) -> int:
    mode, autoscale_max = _decode_scale_key(key)
    count = desired_replicas(mode) if autoscale_max is None else autoscale_max
    return nodes if count is None else count


def _check_error_pages(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    existing = {id for route in old.web for id in route.errors.values()}
    for route in spec.web:
        for status, id in route.errors.items():
            page = view.get(Config, id)
            if page and id not in existing and len(page.spec.data) > limits.MAX_ERROR_PAGE_SIZE:
                raise InvalidArgument(
                    f"the {status} error page of route {route.host_path} has {len(page.spec.data)} bytes, but the limit is "
                    f"{limits.MAX_ERROR_PAGE_SIZE}: shorten config {page.spec.name}, for example by linking to its images"
                )
