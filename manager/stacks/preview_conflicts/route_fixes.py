"""Moves a project's routes to a preview's hostnames, in `x-shoal.web` and in Shoal's and Traefik's labels."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import count
from typing import Any

from msgspec.structs import replace

from common.compose.names import EXTENSION_KEY
from common.compose.values import as_labels
from common.model import ServiceSpec, WebRoute
from common.notation.renamed import ROUTE_KEYS
from common.notation.web import WEB_LABEL, normalize_hostname
from common.previews import preview_hostname
from common.traefik.rule import possible_rule_matches
from common.traefik.shared_middlewares import defined_middlewares, referenced_middlewares
from common.web.service_routes import (
    NON_HTTP_PORTS,
    all_web_routes,
    explicit_web_routes,
    is_traefik_label,
    own_traefik_labels,
    route_hostnames,
    traefik_routes,
)
from manager.stacks.preview_conflicts.override_file import RESET, KeyPath, OverrideFile
from manager.validation.confinement_policy import Violation
from manager.validation.preview_policy import PreviewPolicy

ROUTE_FIELDS = ("host", "redirect_from", "certificate", "login", "users", "haproxy_config", "traefik_middlewares")
_REMOVED_SETTINGS = ("redirect_from", "certificate", "forward_auth", "haproxy_config")
_PASSWORD_SETTINGS = ("basic_auth_secret", "basic_auth_users", "basic_auth_header")
_SECRET_SETTINGS = ("basic_auth_users", "request_headers")  # the error ends up in CI logs
_PASSWORD_ADVICE = "To require a password, an admin sets the group's --basic-auth."
_HOSTNAME = re.compile(r"[\w*.-]+")
_RULE_LABEL = re.compile(r"traefik\.http\.routers\.[^.]+\.rule", re.IGNORECASE)


def _list_http_ports(spec: ServiceSpec) -> list[int]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    return [port.target_port for port in ports if port.protocol == "tcp" and port.target_port not in NON_HTTP_PORTS]


class RouteFixer:
    def __init__(self, file: OverrideFile, policy: PreviewPolicy, specs: Mapping[str, ServiceSpec]) -> None:
        self._file = file
        self._policy = policy
        self._specs = specs
        self._main = preview_hostname(policy.stack, policy.group.domain)
        self._replacements: dict[str, str] = {}

        self._removed_settings = [*_REMOVED_SETTINGS]
        self._removed_middleware_types = ["forwardauth"]
        if policy.group.basic_auth_secret:  # it takes the place of the routes' own passwords
            self._removed_settings += _PASSWORD_SETTINGS
            self._removed_middleware_types.append("basicauth")

        routes = [route for spec in specs.values() for route in explicit_web_routes(replace(spec, traefik=True))]
        self._has_routes = bool(routes)
        self._has_automatic_routes = any(map(all_web_routes, specs.values()))
        self._taken = {*filter(policy.is_own_hostname, route_hostnames(routes))}
        self._assign_hostnames(route.host for route in routes if not route.redirect)
        self._assign_hostnames(route_hostnames(routes))

    def _assign_hostnames(self, names: Iterable[str]) -> None:
        """Give the main hostname to the shortest name."""
        for name in sorted(names, key=lambda name: (name.startswith("*"), len(name), name)):
            if name in self._replacements or self._policy.is_own_hostname(name):
                continue
            parent = name.removeprefix("*.")
            if parent not in self._replacements:
                self._replacements[parent] = self._claim_hostname(parent.partition(".")[0])
            if parent != name:
                self._replacements[name] = f"*.{self._replacements[parent]}"

    def _claim_hostname(self, label: str) -> str:
        hostname = self._main
        for number in count(1):
            if hostname not in self._taken:
                break
            suffix = number if number > 1 else ""
            hostname = f"{label}{suffix}-{self._main}"
        self._taken.add(hostname)
        return hostname

    def replace_published_port(self, key: str) -> None:
        """Suggest a route in place of a published HTTP port, if the preview would otherwise be unreachable."""
        if self._has_routes:
            return
        spec = self._specs[key]
        automatic_ports = [route.port for route in all_web_routes(spec)]
        ports = automatic_ports if self._has_automatic_routes else _list_http_ports(spec)
        if not ports:
            return

        hostname = self._claim_hostname(re.sub(r"[^a-z0-9]+", "-", key.lower()).strip("-"))
        self._file.set(("services", key, EXTENSION_KEY, "web"), f"{hostname}:{ports[0]}")
        if not self._has_automatic_routes:
            self._file.notes.append(f"The route of service {key} makes its port {ports[0]} public. {_PASSWORD_ADVICE}")

    def replace_traefik_routers(self, key: str) -> None:
        """Hide the service from Traefik, and suggest routes at the addresses of its routers."""
        for path in (("services", key, "labels"), ("services", key, "deploy", "labels")):
            if any(map(is_traefik_label, as_labels(self._file.read_original(path), ""))):
                self._file.set((*path, "traefik.enable"), "false")

        spec = self._specs[key]
        routes = [route for route in traefik_routes(spec).routes if not route.redirect and not route.maintenance]
        if not routes or explicit_web_routes(replace(spec, traefik=False)):
            return
        self._file.set(("services", key, EXTENSION_KEY, "web"), [*map(self._format_address, routes)])
        self._file.notes.append(f"These routes replace Traefik's routers, without middlewares. {_PASSWORD_ADVICE}")

    def _format_address(self, route: WebRoute) -> str:
        port = f":{route.port}" if route.port else ""
        path = route.host_path.removeprefix(route.host)
        return f"{self._replace_hostnames(route.host)}{port}{path}"

    def fix_routes(self, key: str, violations: Sequence[Violation]) -> None:
        spec = self._specs[key]
        removed = {violation.value for violation in violations if violation.field == "traefik_middlewares"}
        if removed or any(violation.field == "login" for violation in violations):
            self._file.notes.append(f"Service {key} loses a middleware or its forward_auth. {_PASSWORD_ADVICE}")
        for name, labels in defined_middlewares(spec.traefik_middlewares | own_traefik_labels(spec)).items():
            if any(f".{kind}." in label.lower() for label in labels for kind in self._removed_middleware_types):
                removed.add(name)

        if spec.web:
            self._fix_extension(key)
        if any(violation.field == "traefik" for violation in violations):
            return  # `replace_traefik_routers` disables the labels
        self._fix_labels(("services", key, "labels"), spec, removed)
        self._fix_labels(("services", key, "deploy", "labels"), spec, removed)

    def _fix_extension(self, key: str) -> None:
        path = ("services", key, EXTENSION_KEY, "web")
        web = self._file.read_original(path)
        if isinstance(web, list):
            self._file.override(path, [self._copy_route(key, route) for route in web])
        elif isinstance(web, dict):
            for setting, value in self._move_route(web).items():
                self._file.set((*path, setting), value)
            for setting in self._removed_settings:
                self._file.reset((*path, setting))
        else:
            self._file.set(path, self._replace_hostnames(str(web)))

    def _copy_route(self, key: str, route: Any) -> Any:
        if not isinstance(route, dict):
            return self._replace_hostnames(str(route))
        kept = {setting: value for setting, value in route.items() if setting not in self._removed_settings}
        for setting in filter(kept.get, _SECRET_SETTINGS):
            del kept[setting]
            self._file.notes.append(
                f"Add the {setting} of service {key} again: they may be secret, so the file omits them."
            )
        return kept | self._move_route(route)

    def _move_route(self, route: Mapping[str, Any]) -> dict[str, str]:
        return {key: self._replace_hostnames(str(route[key])) for key in ("address", "redirect") if route.get(key)}

    def _fix_labels(self, path: KeyPath, spec: ServiceSpec, removed_middlewares: Collection[str]) -> None:
        changed: dict[str, Any] = {}
        for label, value in as_labels(self._file.read_original(path), "").items():
            fixed = self._fix_label(label, value, spec, removed_middlewares)
            if fixed != value:
                changed[label] = fixed

        if RESET in changed.values():
            self._file.set(path, changed)
        elif changed:  # only a list can have variables in the names of labels
            self._file.set(path, [f"{label}={value}" for label, value in changed.items()])

    def _fix_label(self, label: str, value: str, spec: ServiceSpec, removed_middlewares: Collection[str]) -> object:
        if label in (WEB_LABEL, f"{WEB_LABEL}.redirect"):
            return self._replace_hostnames(value)
        if label.startswith(f"{WEB_LABEL}."):
            setting = ROUTE_KEYS.current_name(label.removeprefix(f"{WEB_LABEL}.").replace("-", "_"))
            return RESET if setting in self._removed_settings else value
        if _RULE_LABEL.fullmatch(label):
            return self._fix_rule(value, spec)
        if referenced_middlewares({label: value}):
            kept = (
                item
                for item in value.split(",")
                if referenced_middlewares({label: item}).isdisjoint(removed_middlewares)
            )
            return ",".join(kept)
        return value

    def _fix_rule(self, rule: str, spec: ServiceSpec) -> str:
        hosts = {match.host for match in possible_rule_matches(rule)} - {""}
        if not hosts and "localhost" in route_hostnames(explicit_web_routes(spec)):  # the default without any host
            return f"Host(`{self._replacements['localhost']}`) && ({rule})"
        self._assign_hostnames(hosts)  # a router that lacks a middleware may have no route yet
        return self._replace_hostnames(rule)

    def _replace_hostnames(self, text: str) -> str:
        return _HOSTNAME.sub(lambda match: self._replacements.get(normalize_hostname(match[0]), match[0]), text)
