"""Parses the `build` key of compose services into build requests, and orders them by dependency."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Mapping
from graphlib import CycleError, TopologicalSorter
from typing import Any, NamedTuple

from cli.build.request import BuildSources
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import Project
from cli.stack.shared_images import find_image_builders
from common.compose.build_contexts import SERVICE_PREFIX, is_local_context
from common.compose.errors import ComposeError
from common.compose.keys import check_keys
from common.compose.values import (
    ValueParser,
    as_bool,
    as_labels,
    as_pairs,
    as_size,
    as_str,
    as_str_list,
    map_fields,
    parse_each,
)
from common.composefile.contents import read_content
from common.composefile.load import Compose

TYPE_CHECKING = False
if TYPE_CHECKING:
    from cli.build.ssh_agents import SshAgent

_QUERY_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "target": ("target", as_str),
    "network": ("networkmode", as_str),
    "shm_size": ("shmsize", as_size),
    "no_cache": ("nocache", as_bool),
    "pull": ("pull", as_bool),
    "cache_from": ("cachefrom", lambda value, where: json.dumps(as_str_list(value, where))),
    "labels": ("labels", lambda value, where: json.dumps(as_labels(value, where))),
    "extra_hosts": ("extrahosts", as_str_list),
}
_BUILD_KEYS = (
    *_QUERY_FIELDS, "context", "dockerfile", "dockerfile_inline", "args", "secrets", "tags", "platforms", "additional_contexts", "ssh",
)  # fmt: skip


class ServiceBuild(NamedTuple):
    """Holds one service's build request. `query` is for POST /build. Contexts in `sources` may still be "service:NAME"."""

    sources: BuildSources
    query: dict[str, Any]

    @property
    def context_services(self) -> dict[str, str]:
        """The services whose images are used as contexts, by context name."""
        found = self.sources.contexts.items()
        return {name: place.removeprefix(SERVICE_PREFIX) for name, place in found if place.startswith(SERVICE_PREFIX)}

    def with_images(self, images: Mapping[str, str]) -> ServiceBuild:
        """Return a copy with each "service:NAME" context replaced by that service's image from `images`."""
        from cli.build.named_contexts import IMAGE_CONTEXT_PREFIX

        found = {name: f"{IMAGE_CONTEXT_PREFIX}{images[service]}" for name, service in self.context_services.items()}
        return self._replace(sources=self.sources._replace(contexts={**self.sources.contexts, **found}))


def plan_builds(project: Project) -> dict[str, ServiceBuild]:
    """Return the builds that the selected services need, by service, with dependencies first. Raises CliError."""
    services = project.compose["services"]
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        found = {
            name: _parse_build(service["build"], project.compose, f"services.{name}.build")
            for name, service in services.items()
            if service.get("build")
        }
        for name, build in found.items():
            for context, other in build.context_services.items():
                where = f"services.{name}.build.additional_contexts.{context}"
                if other not in services:
                    raise ComposeError(where, f"service {other!r} is not in the project")
                if other not in found and not services[other].get("image"):
                    raise ComposeError(where, f"service {other!r} has neither an image nor a build")
        needed = _with_build_dependencies(found, [*(project.only or found), *find_image_builders(project).values()])
        try:
            order = TopologicalSorter(
                {name: build.context_services.values() for name, build in found.items()}
            ).static_order()
            return {name: found[name] for name in order if name in needed}
        except CycleError as error:
            way = " → ".join(reversed(error.args[1]))
            raise ComposeError(
                f"services.{error.args[1][0]}.build", f"it would be built with its own image: {way}"
            ) from None


def _with_build_dependencies(builds: Mapping[str, ServiceBuild], names: Iterable[str]) -> set[str]:
    found, waiting = set[str](), [*names]
    while waiting:
        name = waiting.pop()
        if name in builds and name not in found:
            found.add(name)
            waiting += builds[name].context_services.values()
    return found


def _parse_build(value: Any, compose: Compose, where: str) -> ServiceBuild:
    given = check_keys(value if isinstance(value, dict) else {"context": value}, _BUILD_KEYS, where)
    context = as_str(given.get("context"), f"{where}.context") or "."
    remote = not is_local_context(context)
    context = context if remote else compose.resolve_path(context)
    dockerfile = as_str(given.get("dockerfile"), f"{where}.dockerfile")
    query: dict[str, Any] = {"version": "1", "rm": True, "forcerm": True, **map_fields(given, _QUERY_FIELDS, where)}
    arguments = as_pairs(given.get("args"), f"{where}.args")
    query["buildargs"] = json.dumps({n: compose.env.get(n) if v is None else v for n, v in arguments.items()})
    platforms = as_str_list(given.get("platforms"), f"{where}.platforms")
    if len(platforms) > 1:
        raise ComposeError(f"{where}.platforms", "one platform can be built at a time: name one")
    inline = (
        as_str(given["dockerfile_inline"], f"{where}.dockerfile_inline") if given.get("dockerfile_inline") else None
    )
    path = dockerfile if remote or not dockerfile else os.path.join(context, dockerfile)
    sources = BuildSources(
        context,
        path if inline is None else "",
        None if inline is None else inline.encode(),
        parse_each(given.get("secrets"), f"{where}.secrets", lambda item, place: _parse_secret(item, compose, place)),
        _parse_contexts(given.get("additional_contexts"), compose, f"{where}.additional_contexts"),
        _parse_ssh_agents(given.get("ssh"), compose, f"{where}.ssh"),
    )
    platform = {"platform": platforms[0]} if platforms else {}
    return ServiceBuild(sources, query | platform | {"t": as_str_list(given.get("tags"), f"{where}.tags")})


def _parse_secret(value: Any, compose: Compose, where: str) -> tuple[str, bytes]:
    given = value if isinstance(value, dict) else {"source": as_str(value, where)}
    source = as_str(given.get("source"), where)
    if source not in compose["secrets"]:
        raise ComposeError(where, f"secret {source!r} is not defined under secrets")
    return as_str(given.get("target"), where) or source, read_content(compose, "secrets", source)


def _parse_contexts(value: Any, compose: Compose, where: str) -> dict[str, str]:
    found = {}
    for name, place in as_pairs(value, where).items():
        if not place:
            raise ComposeError(where, f"{name} has no place: write {name}=PLACE", at=f"{where}.{name}")
        found[name] = compose.resolve_path(place) if is_local_context(place) else place
    return found


def _parse_ssh_agents(value: Any, compose: Compose, where: str) -> list[SshAgent]:
    given = as_pairs([value] if isinstance(value, str) else value, where)
    return [(id, (compose.resolve_path(path),) if path else ()) for id, path in given.items()]
