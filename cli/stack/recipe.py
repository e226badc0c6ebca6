"""The key `build` of a compose file's services: what the builder is asked for, and in which order."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Mapping
from graphlib import CycleError, TopologicalSorter
from typing import Any, NamedTuple

from cli.build.sending import Sources
from cli.compose.find import Project
from cli.compose.refusal import INVALID, told
from cli.stack.shared_images import find_image_builders
from common.compose.faults import Fault
from common.compose.keys import check_keys
from common.compose.places import SERVICE, is_path
from common.compose.values import Reader, each, fields, labels, pairs, size, switch, text, texts
from common.composefile.contents import content_of
from common.composefile.load import Compose

TYPE_CHECKING = False
if TYPE_CHECKING:
    from cli.build.agents import Agent

_QUERY: dict[str, tuple[str, Reader]] = {
    "target": ("target", text),
    "network": ("networkmode", text),
    "shm_size": ("shmsize", size),
    "no_cache": ("nocache", switch),
    "pull": ("pull", switch),
    "cache_from": ("cachefrom", lambda value, where: json.dumps(texts(value, where))),
    "labels": ("labels", lambda value, where: json.dumps(labels(value, where))),
    "extra_hosts": ("extrahosts", texts),
}
_KEYS = (
    *_QUERY, "context", "dockerfile", "dockerfile_inline", "args", "secrets", "tags", "platforms", "additional_contexts", "ssh",
)  # fmt: skip


class Build(NamedTuple):
    """`query` is that of POST /build. Contexts of `sources` may be "service:NAME" still."""

    sources: Sources
    query: dict[str, Any]

    @property
    def services(self) -> dict[str, str]:
        """By context: the services whose images are contexts."""
        found = self.sources.contexts.items()
        return {name: place.removeprefix(SERVICE) for name, place in found if place.startswith(SERVICE)}

    def with_images(self, images: Mapping[str, str]) -> Build:
        """With what its contexts mean where they are services; `images` by service."""
        from cli.build.further import IMAGE

        found = {name: f"{IMAGE}{images[service]}" for name, service in self.services.items()}
        return self._replace(sources=self.sources._replace(contexts={**self.sources.contexts, **found}))


def to_build(project: Project) -> dict[str, Build]:
    """By service, those first whose images others are built with. Only what is meant, and what that needs. Raises CliError."""
    services = project.compose["services"]
    with told(INVALID, project.compose):
        found = {
            name: _read(service["build"], project.compose, f"services.{name}.build")
            for name, service in services.items()
            if service.get("build")
        }
        for name, build in found.items():
            for context, other in build.services.items():
                where = f"services.{name}.build.additional_contexts.{context}"
                if other not in services:
                    raise Fault(where, f"service {other!r} is not in the project")
                if other not in found and not services[other].get("image"):
                    raise Fault(where, f"service {other!r} has neither an image nor a build")
        needed = _with_contexts(found, [*(project.only or found), *find_image_builders(project).values()])
        try:
            order = TopologicalSorter({name: build.services.values() for name, build in found.items()}).static_order()
            return {name: found[name] for name in order if name in needed}
        except CycleError as error:
            way = " → ".join(reversed(error.args[1]))
            raise Fault(f"services.{error.args[1][0]}.build", f"it would be built with its own image: {way}") from None


def _with_contexts(builds: Mapping[str, Build], names: Iterable[str]) -> set[str]:
    found, waiting = set[str](), [*names]
    while waiting:
        name = waiting.pop()
        if name in builds and name not in found:
            found.add(name)
            waiting += builds[name].services.values()
    return found


def _read(value: Any, compose: Compose, where: str) -> Build:
    given = check_keys(value if isinstance(value, dict) else {"context": value}, _KEYS, where)
    context = text(given.get("context"), f"{where}.context") or "."
    remote = not is_path(context)
    context = context if remote else compose.path(context)
    dockerfile = text(given.get("dockerfile"), f"{where}.dockerfile")
    query: dict[str, Any] = {"version": "1", "rm": True, "forcerm": True, **fields(given, _QUERY, where)}
    arguments = pairs(given.get("args"), f"{where}.args")
    query["buildargs"] = json.dumps({n: compose.env.get(n) if v is None else v for n, v in arguments.items()})
    platforms = texts(given.get("platforms"), f"{where}.platforms")
    if len(platforms) > 1:
        raise Fault(f"{where}.platforms", "one platform can be built at a time: name one")
    inline = text(given["dockerfile_inline"], f"{where}.dockerfile_inline") if given.get("dockerfile_inline") else None
    path = dockerfile if remote or not dockerfile else os.path.join(context, dockerfile)
    sources = Sources(
        context,
        path if inline is None else "",
        None if inline is None else inline.encode(),
        each(given.get("secrets"), f"{where}.secrets", lambda item, place: _secret(item, compose, place)),
        _contexts(given.get("additional_contexts"), compose, f"{where}.additional_contexts"),
        _agents(given.get("ssh"), compose, f"{where}.ssh"),
    )
    platform = {"platform": platforms[0]} if platforms else {}
    return Build(sources, query | platform | {"t": texts(given.get("tags"), f"{where}.tags")})


def _secret(value: Any, compose: Compose, where: str) -> tuple[str, bytes]:
    given = value if isinstance(value, dict) else {"source": text(value, where)}
    source = text(given.get("source"), where)
    if source not in compose["secrets"]:
        raise Fault(where, f"secret {source!r} is not defined under secrets")
    return text(given.get("target"), where) or source, content_of(compose, "secrets", source)


def _contexts(value: Any, compose: Compose, where: str) -> dict[str, str]:
    found = {}
    for name, place in pairs(value, where).items():
        if not place:
            raise Fault(where, f"{name} has no place: write {name}=PLACE", at=f"{where}.{name}")
        found[name] = compose.path(place) if is_path(place) else place
    return found


def _agents(value: Any, compose: Compose, where: str) -> list[Agent]:
    given = pairs([value] if isinstance(value, str) else value, where)
    return [(id, (compose.path(path),) if path else ()) for id, path in given.items()]
