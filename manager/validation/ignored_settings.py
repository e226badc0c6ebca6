"""Finds the settings of a service that have no effect.

Admission rejects such a setting if ignoring it would expose the service. Other ignored settings only produce a warning, so that specs
from earlier releases can still be deployed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from common.compose.names import (
    COMPOSE_MODE_LABEL,
    DEFAULT_RESTART_LABEL,
    EXPOSE_LABEL,
    HOOK_INHERITS_LABEL,
    NO_AUTOMATIC_ROUTE_LABEL,
    OWNER_VERSIONS_LABEL,
    PREVIEW_DEFAULTS_LABEL,
    READY_TIMEOUT_LABEL,
    RETAINS_DATA_LABEL,
    VOLUMES_RENEWED_LABEL,
)
from common.compose.runtime_policy import runtime_policy
from common.compose.web import TRAEFIK_PORT_LABEL
from common.composefile.pre_start import PRE_START_LABEL
from common.errors import InvalidArgument
from common.model import ContainerSpec, Service, ServiceSpec, WebRoute
from common.model.shared import EMPTY_LABEL, EXTERNAL_LABEL, Mount
from common.model.web import TLS_OFF, TLS_PASSTHROUGH
from common.notation.backups import BACKUP_LABEL
from common.notation.renamed import MOUNT_LABELS, ROUTE_KEYS
from common.notation.web import ROUTE_SETTINGS, WEB_LABEL
from common.project_paths import DELIVERY_LABELS, PATH_KIND_LABEL
from common.specs.volume_labels import LABEL_PREFIX, PLACEMENT_LABELS, volume_placement_labels
from common.specs.volume_placement import has_volume_affinity
from common.text.suggest import did_you_mean, is_near_miss
from common.web.service_routes import explicit_web_routes, is_localhost_name
from manager.state.backups.backup_targets import is_backup_target_missing
from manager.state.lookup import redact_if_hidden
from manager.store.base import StoreView
from manager.validation.web import describe_unreachable_forward_auth

_ACCESS_CONTROLS = ("basic_auth_secret", "basic_auth_users", "forward_auth", "allow", "deny", "client_ca")
# The settings that TLS passthrough supports. Any new setting is reported as ignored until it is listed here.
_PASSTHROUGH_SETTINGS = ("port", "tls", "weight", "allow", "deny", "proxy_protocol", "redirect_from", "haproxy_config")
_UNSAFE_WITH_PASSTHROUGH = (*_ACCESS_CONTROLS, "maintenance")
_FORWARDING_SETTINGS = ("protocol", "proxy_protocol", "request_headers", "timeout", "compress", "sticky")
_REQUIRED_SETTINGS = {  # each key needs one of the listed settings
    "redirect_permanent": ("redirect",),
    "basic_auth_header": ("basic_auth_secret", "basic_auth_users"),
    **{
        f"cors_{name}": ("cors_origins",) for name in ("methods", "headers", "expose_headers", "credentials", "max_age")
    },
}
_PER_SERVICE_SETTINGS = ("port", "protocol", "proxy_protocol", "weight")  # on a shared route
_SERVICE_LABELS = (
    WEB_LABEL,
    PREVIEW_DEFAULTS_LABEL,
    READY_TIMEOUT_LABEL,
    COMPOSE_MODE_LABEL,
    DEFAULT_RESTART_LABEL,
    EXPOSE_LABEL,
    HOOK_INHERITS_LABEL,
    NO_AUTOMATIC_ROUTE_LABEL,
    RETAINS_DATA_LABEL,
    VOLUMES_RENEWED_LABEL,
)
_CONTAINER_LABELS = (TRAEFIK_PORT_LABEL, PRE_START_LABEL, OWNER_VERSIONS_LABEL)
_MOUNT_LABELS = (*PLACEMENT_LABELS, *map(MOUNT_LABELS.current_name, PLACEMENT_LABELS), EMPTY_LABEL, EXTERNAL_LABEL)


class IgnoredSetting(NamedTuple):
    """Describes a setting without effect. `host_path` is its route, or "" if it concerns all routes."""

    reason: str
    is_unsafe: bool = False
    host_path: str = ""

    @property
    def message(self) -> str:
        return f"route {self.host_path}: {self.reason}" if self.host_path else self.reason


def check_ignored_settings(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    """Raise InvalidArgument for an access control that has no effect, unless `old` already has it."""
    if settings := unenforced_access_controls(view, spec):
        existing = {*unenforced_access_controls(view, old)}
        if added := [setting for setting in settings if setting not in existing]:
            raise InvalidArgument(added[0].message)


def unenforced_access_controls(view: StoreView, spec: ServiceSpec) -> list[IgnoredSetting]:
    return [setting for setting in _ignored_web_settings(view, spec) if setting.is_unsafe]


def ignored_setting_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    yield from (setting.message for setting in _ignored_web_settings(view, spec))
    routes = explicit_web_routes(spec)
    for route in routes:
        if error := describe_unreachable_forward_auth(view, route, routes):
            yield f"route {route.host_path}: {error}"
    container = spec.task_template.container_spec or ContainerSpec()
    yield from _label_warnings(
        "label", (label for label in spec.labels if not _is_route_option(label)), _SERVICE_LABELS
    )
    yield from _label_warnings("container label", container.labels, _CONTAINER_LABELS)
    for mount in container.mounts:
        yield from (f"mount {mount.target}: {warning}" for warning in _mount_warnings(view, spec, mount))


def _ignored_web_settings(view: StoreView, spec: ServiceSpec) -> Iterator[IgnoredSetting]:
    routes = explicit_web_routes(replace(spec, traefik=False))  # Traefik labels have their own warnings
    for route in routes:
        yield from (setting._replace(host_path=route.host_path) for setting in _dropped_by_mode(route))
    yield from _dropped_by_sharing(view, spec.name, routes)
    yield from _hidden_by_passthrough(view, spec)
    if not spec.labels.get(WEB_LABEL):
        for label in filter(_is_route_option, spec.labels):
            setting = ROUTE_KEYS.current_name(label.removeprefix(f"{WEB_LABEL}.").replace("-", "_"))
            yield IgnoredSetting(
                f"label {WEB_LABEL}.{setting} applies only to the routes in label {WEB_LABEL}, which is not set: "
                "add that label, or set the option on the route itself",
                bool(routes) and setting in _ACCESS_CONTROLS,
            )


def _route_settings(route: WebRoute) -> dict[str, object]:
    """Return the settings that differ from their defaults, by compose key."""
    fields = msgspec.to_builtins(route)
    return {key: fields[field] for key, (field, _) in ROUTE_SETTINGS.items() if fields.get(field)}


def _dropped_by_mode(route: WebRoute) -> Iterator[IgnoredSetting]:
    settings = _route_settings(route)
    if route.tls == TLS_PASSTHROUGH:
        reason = (
            "has no effect with tls: passthrough, because the proxy cannot read the requests: remove one of the two"
        )
        if route.path:
            yield IgnoredSetting(f"the path {reason}", is_unsafe=True)
        for key in settings:
            if key not in _PASSTHROUGH_SETTINGS:
                yield IgnoredSetting(f"{key} {reason}", key in _UNSAFE_WITH_PASSTHROUGH)
        if route.redirect_from:
            yield IgnoredSetting("redirect_from redirects only plain HTTP requests with tls: passthrough")
        return
    if route.redirect:
        for key in filter(settings.get, _FORWARDING_SETTINGS):
            yield IgnoredSetting(f"{key} has no effect with redirect, because no request reaches the tasks")
    if route.tls == TLS_OFF:
        for key in filter(settings.get, ("certificate", "client_ca", "hsts")):
            yield IgnoredSetting(f"{key} has no effect because the route serves only HTTP", key in _ACCESS_CONTROLS)
    if route.hostnames_from and is_localhost_name(route.host):
        yield IgnoredSetting("hostnames_from has no effect because only the node itself can reach the route")
    if not route.path:
        for key in filter(settings.get, ("strip", "string_prefix")):
            yield IgnoredSetting(f"{key} has no effect because the address has no path")
    for key, required in _REQUIRED_SETTINGS.items():
        if key in settings and settings.keys().isdisjoint(required):
            yield IgnoredSetting(f"{key} has no effect without {' or '.join(required)}", key == "basic_auth_header")


def _hidden_by_passthrough(view: StoreView, spec: ServiceSpec) -> Iterator[IgnoredSetting]:
    """Report path routes on hosts that use TLS passthrough. The proxy selects such a host by SNI and never sees the path."""
    routes = explicit_web_routes(spec)
    own_hosts = {route.host for route in routes if route.tls == TLS_PASSTHROUGH}
    path_routes = [route for route in routes if route.path and route.tls != TLS_PASSTHROUGH]
    others = _routes_of_other_services(view, spec.name, "web", {route.host for route in path_routes})
    hosts = own_hosts | {route.host for route in others if route.tls == TLS_PASSTHROUGH}
    advice = "use another hostname, or remove tls: passthrough"
    for route in path_routes:
        if route.host in hosts:
            reason = f"it receives no HTTPS requests, because route {route.host} has tls: passthrough: {advice}"
            yield IgnoredSetting(reason, _has_access_control(route), route.host_path)
    hidden = {
        (route.host, _has_access_control(route))
        for route in _routes_of_other_services(view, spec.name, "host", own_hosts)
        if route.host in own_hosts and route.path and route.tls != TLS_PASSTHROUGH
    }
    for host, is_unsafe in sorted(hidden):
        reason = f"tls: passthrough also takes the HTTPS requests for another service's path on this host: {advice}"
        yield IgnoredSetting(reason, is_unsafe, host)


def _routes_of_other_services(view: StoreView, name: str, index: str, keys: Iterable[str]) -> list[WebRoute]:
    specs = {other.id: other.spec for key in keys for other in view.find(Service, index, key)}
    return [route for spec in specs.values() if spec.name != name for route in explicit_web_routes(spec)]


def _has_access_control(route: WebRoute) -> bool:
    return any(key in _ACCESS_CONTROLS for key in _route_settings(route))


def _dropped_by_sharing(view: StoreView, name: str, routes: Iterable[WebRoute]) -> Iterator[IgnoredSetting]:
    """Compare weighted routes with those of other services. The proxy uses the settings of the highest-weighted route."""
    routes_by_service: dict[str, dict[str, WebRoute]] = {}
    for route in (route for route in routes if route.weight):
        sharers = [("this service", route)]
        for other in view.find(Service, "web", route.host_path):
            if other.spec.name != name:
                if other.id not in routes_by_service:
                    routes_by_service[other.id] = {item.host_path: item for item in explicit_web_routes(other.spec)}
                if shared := routes_by_service[other.id].get(route.host_path):
                    sharers.append((redact_if_hidden(view, other, f"service {other.spec.name}"), shared))
        yield from _overridden_settings(sharers)


def _overridden_settings(sharers: list[tuple[str, WebRoute]]) -> Iterator[IgnoredSetting]:
    """Yield the settings that the highest-weighted service overrides. If weights are tied, either service can win."""
    highest = max(route.weight for _, route in sharers)
    winners = [(name, _route_settings(route)) for name, route in sharers if route.weight == highest]
    for name, route in sharers:
        for key, value in _route_settings(route).items():
            if key in _PER_SERVICE_SETTINGS:
                continue
            if differing := [(key in applied, winner) for winner, applied in winners if applied.get(key) != value]:
                is_replaced, winner = min(differing)
                yield IgnoredSetting(
                    f"{key} of {name} is overridden by {winner}, because the settings of the "
                    f"highest weight apply to a shared route: use the same value on both, or give {name} the highest weight",
                    key in _ACCESS_CONTROLS and not is_replaced,
                    route.host_path,
                )


def _is_route_option(label: str) -> bool:
    return label.startswith(f"{WEB_LABEL}.")


def _mount_warnings(view: StoreView, spec: ServiceSpec, mount: Mount) -> Iterator[str]:
    labels = mount.volume_options.labels if mount.volume_options else {}
    yield from _label_warnings("label", labels, (*_MOUNT_LABELS, PATH_KIND_LABEL, *DELIVERY_LABELS))
    if volume_placement_labels(labels) and not has_volume_affinity(spec.mode, mount):
        yield "replication and backup settings have no effect, because a global service has a separate volume on each node"
    elif runtime_policy(spec.labels).is_deployed_with_project:
        return  # an unknown target stops its deploy (manager/stacks/deploys/backup_stops.py)
    elif (target := labels.get(BACKUP_LABEL, "").partition(" ")[0]) and is_backup_target_missing(view, target):
        yield (
            f"backup target {target} does not exist in the cluster, so no backups are made: check `shoal volume target ls`, "
            f"or run `shoal volume target add {target} REPOSITORY`"
        )


def _label_warnings(noun: str, labels: Iterable[str], supported: Collection[str]) -> Iterator[str]:
    """Yield a warning for each label that looks like one of Shoal's but is not in `supported`."""
    for label in labels:
        prefix, dot, _ = label.partition(".")
        if label in supported or not dot or not is_near_miss(prefix, LABEL_PREFIX.removesuffix(".")):
            continue
        if label == WEB_LABEL or _is_route_option(label):
            yield f"{noun} {label} has no effect: set it as a service label (deploy.labels in a compose file)"
        elif label in _MOUNT_LABELS:
            yield f"{noun} {label} has no effect: set it on the mount (x-shoal of the volume in a compose file)"
        else:
            suggestions = [*map(MOUNT_LABELS.current_name, supported)]
            yield f"{noun} {label} has no effect because it is unknown{did_you_mean(label, suggestions)}"
