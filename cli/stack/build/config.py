"""Parses the `build` key of compose services into build requests, and orders them by dependency."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from typing import Any, NamedTuple

from cli.api.errors import CliError
from cli.build.directory import BuildContextDirectory
from cli.build.dockerfile_scan import DockerfileReferences, list_run_networks, may_download, scan_dockerfile
from cli.build.named_contexts import IMAGE_CONTEXT_PREFIX
from cli.build.request import BuildSources
from cli.build.ssh_agents import SshAgent
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.stack.checkout.shared_images import (
    built_image_name,
    find_builders_by_image,
    find_required_builders,
    normalize_image_name,
)
from common.compose.build_contexts import SERVICE_PREFIX, is_local_build_context
from common.compose.ciphertext import reject_ciphertext
from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.ulimits import translate_ulimits
from common.compose.unsupported import UNSUPPORTED_BUILD_KEYS, reject_unsupported_keys
from common.compose.values import (
    ValueParser,
    as_bool,
    as_key_value_map,
    as_labels,
    as_size,
    as_str,
    as_str_list,
    parse_each,
    translate_keys_to_api_fields,
)
from common.composefile.contents import read_secret_or_config
from common.composefile.load import MergedComposeFiles
from common.fs.textfiles import decode_text

_QUERY_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "target": ("target", as_str),
    "network": ("networkmode", as_str),
    "shm_size": ("shmsize", as_size),
    "no_cache": ("nocache", as_bool),
    "pull": ("pull", as_bool),
    "cache_from": ("cachefrom", lambda value, where: json.dumps(as_str_list(value, where))),
    "no_cache_filter": ("nocachefilter", lambda value, where: json.dumps(as_str_list(value, where))),
    "ulimits": ("ulimits", lambda value, where: json.dumps(translate_ulimits(value, where))),
    "labels": ("labels", lambda value, where: json.dumps(as_labels(value, where))),
    "extra_hosts": ("extrahosts", as_str_list),
}
BUILD_KEYS = (
    *_QUERY_FIELDS, "context", "dockerfile", "dockerfile_inline", "args", "secrets", "tags", "platforms", "additional_contexts", "ssh",
    "cache_to", "provenance", "sbom", *UNSUPPORTED_BUILD_KEYS,
)  # fmt: skip


class ServiceImageBuild(NamedTuple):
    """Holds one service's build request. `query` is for POST /build. Contexts in `sources` may still be "service:NAME".

    `platforms` is `build.platforms`, and `ignored_settings` has a warning for each setting that has no effect.
    """

    sources: BuildSources
    query: dict[str, Any]
    platforms: tuple[str, ...] = ()
    ignored_settings: tuple[str, ...] = ()

    @property
    def services_used_as_contexts(self) -> dict[str, str]:
        """The services whose images are used as contexts, by context name."""
        contexts = self.sources.contexts.items()
        return {
            name: location.removeprefix(SERVICE_PREFIX)
            for name, location in contexts
            if location.startswith(SERVICE_PREFIX)
        }

    def scan_dockerfile(self, *, expands_paths: bool = False) -> DockerfileReferences:
        """Return what the Dockerfile refers to. One that is remote, or that the build will report as unreadable, refers to nothing."""
        return scan_dockerfile(
            self._read_dockerfile(), json.loads(self.query["buildargs"]), expands_paths=expands_paths
        )

    def may_download(self) -> bool:
        return may_download(self._read_dockerfile(), json.loads(self.query["buildargs"]))

    def list_networks(self) -> set[str]:
        return {self.query.get("networkmode") or "default", *list_run_networks(self._read_dockerfile())}

    def _read_dockerfile(self) -> str:
        data = self.sources.inline_dockerfile or b""
        if not data and is_local_build_context(self.sources.location):
            with suppress(CliError):
                data = BuildContextDirectory(self.sources.location, self.sources.dockerfile).read_dockerfile()
        with suppress(ValueError):
            return decode_text(data, "replace")  # as the builder does
        return ""

    def with_context_images(self, images: Mapping[str, str]) -> ServiceImageBuild:
        """Return a copy with each "service:NAME" context replaced by that service's image from `images`."""
        resolved = {
            name: f"{IMAGE_CONTEXT_PREFIX}{images[service]}" for name, service in self.services_used_as_contexts.items()
        }
        return self._replace(sources=self.sources._replace(contexts={**self.sources.contexts, **resolved}))


def plan_builds(project: ComposeProject) -> dict[str, ServiceImageBuild]:
    """Return the builds that the selected services need, by service, with dependencies first. Raises CliError."""
    services = project.compose["services"]
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        builds = {
            name: _parse_build(service["build"], project.compose, f"services.{name}.build")
            for name, service in services.items()
            if service.get("build")
        }
        for name, build in builds.items():
            for context, other in build.services_used_as_contexts.items():
                where = f"services.{name}.build.additional_contexts.{context}"
                if other not in services:
                    raise ComposeError(where, f"service {other!r} is not defined in the project")
                if other not in builds and not services[other].get("image"):
                    raise ComposeError(where, f"service {other!r} has neither an image nor a build section")
        builds = {name: _with_built_base_images(project, name, build) for name, build in builds.items()}
        needed = _with_build_dependencies(builds, find_required_builders(project))
        try:
            order = TopologicalSorter(
                {name: build.services_used_as_contexts.values() for name, build in builds.items()}
            ).static_order()
            return {name: builds[name] for name in order if name in needed}
        except CycleError as error:
            cycle = " → ".join(reversed(error.args[1]))
            raise ComposeError(f"services.{error.args[1][0]}.build", f"build dependency cycle: {cycle}") from None


def _with_built_base_images(project: ComposeProject, name: str, build: ServiceImageBuild) -> ServiceImageBuild:
    """Add a "service:NAME" context for each image in the Dockerfile that another service builds, because a deploy renames it."""
    builders = find_builders_by_image(project)
    builders.pop(
        normalize_image_name(built_image_name(project, name)), None
    )  # it may extend a published image of its name
    contexts = dict(build.sources.contexts)
    for image in build.scan_dockerfile().images if builders else ():
        builder = builders.get(normalize_image_name(image))
        if builder is not None and builder != name:
            contexts.setdefault(image, f"{SERVICE_PREFIX}{builder}")
    return build._replace(sources=build.sources._replace(contexts=contexts))


def _with_build_dependencies(builds: Mapping[str, ServiceImageBuild], names: Iterable[str]) -> set[str]:
    needed, pending = set[str](), [*names]
    while pending:
        name = pending.pop()
        if name in builds and name not in needed:
            needed.add(name)
            pending += builds[name].services_used_as_contexts.values()
    return needed


def check_build_keys(value: Any, where: str) -> dict[str, Any]:
    """Return a service's `build` as a map. Raises ComposeError."""
    config = check_compose_keys(value if isinstance(value, dict) else {"context": value}, BUILD_KEYS, where)
    reject_unsupported_keys(config, UNSUPPORTED_BUILD_KEYS, where)
    return config


def _parse_build(value: Any, compose: MergedComposeFiles, where: str) -> ServiceImageBuild:
    config = check_build_keys(value, where)
    context = as_str(config.get("context"), f"{where}.context") or "."
    remote = not is_local_build_context(context)
    context = context if remote else compose.resolve_path(context)
    dockerfile = as_str(config.get("dockerfile"), f"{where}.dockerfile")
    query: dict[str, Any] = {
        "version": "1",
        "rm": True,
        "forcerm": True,
        **translate_keys_to_api_fields(config, _QUERY_FIELDS, where),
    }
    arguments = as_key_value_map(config.get("args"), f"{where}.args")
    arguments = {name: compose.env.get(name) if value is None else value for name, value in arguments.items()}
    reject_ciphertext(arguments, f"{where}.args")
    query["buildargs"] = json.dumps(arguments)
    platforms = as_str_list(config.get("platforms"), f"{where}.platforms")
    inline = (
        as_str(config["dockerfile_inline"], f"{where}.dockerfile_inline") if config.get("dockerfile_inline") else None
    )
    path = dockerfile if remote or not dockerfile else os.path.join(context, dockerfile)
    sources = BuildSources(
        context,
        path if inline is None else "",
        None if inline is None else inline.encode(),
        parse_each(config.get("secrets"), f"{where}.secrets", lambda item, at: _parse_secret(item, compose, at)),
        _parse_contexts(config.get("additional_contexts"), compose, f"{where}.additional_contexts"),
        _parse_ssh_agents(config.get("ssh"), compose, f"{where}.ssh"),
    )
    platform = {"platform": platforms[0]} if len(platforms) == 1 else {}
    tags = [] if compose.preview_group else as_str_list(config.get("tags"), f"{where}.tags")  # they are production's
    ignored = tuple(_describe_ignored_settings(config, where))
    return ServiceImageBuild(sources, query | platform | {"t": tags}, tuple(platforms), ignored)


def _describe_ignored_settings(config: Mapping[str, Any], where: str) -> Iterator[str]:
    """Omit an inline cache and disabled attestations, which describe every build."""
    destinations = as_str_list(config.get("cache_to"), f"{where}.cache_to")
    if any("type=inline" not in text.split(",") for text in destinations):
        yield "build.cache_to is ignored, because the build cache stays on the cluster"
    for key in ("provenance", "sbom"):
        if str(config.get(key) or "false").lower() != "false":
            yield f"build.{key} is ignored, because images get no attestations"


def _parse_secret(value: Any, compose: MergedComposeFiles, where: str) -> tuple[str, bytes]:
    config = value if isinstance(value, dict) else {"source": as_str(value, where)}
    source = as_str(config.get("source"), where)
    if source not in compose["secrets"]:
        raise ComposeError(where, f"secret {source!r} is not defined in the top-level secrets section")
    return as_str(config.get("target"), where) or source, read_secret_or_config(compose, "secrets", source)


def _parse_contexts(value: Any, compose: MergedComposeFiles, where: str) -> dict[str, str]:
    contexts = {}
    for name, location in as_key_value_map(value, where).items():
        if not location:
            raise ComposeError(where, f"context {name} has no location: expected {name}=LOCATION", at=f"{where}.{name}")
        contexts[name] = compose.resolve_path(location) if is_local_build_context(location) else location
    return contexts


def parse_ssh_setting(value: Any, where: str) -> dict[str, str | None]:
    """Return the path of each agent in `build.ssh`, by ID. Raises ComposeError."""
    return as_key_value_map([value] if isinstance(value, str) else value, where)


def _parse_ssh_agents(value: Any, compose: MergedComposeFiles, where: str) -> list[SshAgent]:
    agents = parse_ssh_setting(value, where)
    return [(id, (compose.resolve_path(path),) if path else ()) for id, path in agents.items()]
