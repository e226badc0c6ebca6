"""Implements `shoal compose config`."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import click
import yaml

from cli.api.errors import CliError
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, raise_compose_errors, reporting_compose_errors
from cli.compose.find import ComposeProject, ProjectLoader
from cli.compose.render import render_compose_sections
from cli.flags.command import ShoalCommand
from cli.flags.typed import read_options
from cli.image_digest import resolve_image_digest
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.table import render_table
from cli.stack.checkout.shared_images import built_image_name, find_image_building_services, normalize_image_name
from cli.stack.checkout.variables import with_stored_variables
from cli.stack.offline_checks import check_manual_jobs, find_service_errors, list_enabled_jobs
from cli.stack.options import project_options_from
from common.compose.names import Sections
from common.compose.used_resources import find_used_resources
from common.compose.values import as_str_list
from common.composefile.interpolate import describe_variables
from common.composefile.jobs import JOBS_KEY
from common.composefile.normalize import normalize_project

_UNHASHED_KEYS = ("build", "depends_on", "develop", "profiles", "pull_policy", "scale")  # as in Compose


class _ConfigFlags(NamedTuple):
    environment: bool
    form: str | None
    hashed: str | None
    images: bool
    lock_image_digests: bool
    models: bool
    names: tuple[str, ...]
    networks: bool
    no_consistency: bool
    no_env_resolution: bool
    no_interpolate: bool
    output: str | None
    profiles: bool
    quiet: bool
    resolve_image_digests: bool
    services: bool
    stored: bool
    variables: bool
    volumes: bool


@click.command(
    cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose config", "shoal compose config --services"]
)
@click.option("--environment", is_flag=True, help="Only print the variables that interpolation can use")
@click.option("--format", "form", type=click.Choice(("yaml", "json")), help="Output format")
@click.option("--hash", "hashed", metavar="SERVICES", help="Only print a hash of each service's settings: a,b or *")
@click.option("--images", is_flag=True, help="Only print the image names")
@click.option("--lock-image-digests", is_flag=True, help="Print an override file that pins the images to digests")
@click.option("--models", is_flag=True, help="Accepted for compatibility: a valid project has no models")
@click.option("--networks", is_flag=True, help="Only print the network names")
@click.option("--no-consistency", is_flag=True, help="Do not validate the services")
@click.option("--no-env-resolution", is_flag=True, help="Do not read the services' env files")
@click.option("--no-interpolate", is_flag=True, help="Keep references to variables, and do not validate the services")
@click.option(
    "--no-normalize", is_flag=True, expose_value=False, help="Accepted for compatibility: short syntax is always kept"
)
@click.option(
    "--no-path-resolution", is_flag=True, expose_value=False, help="Accepted for compatibility: paths stay relative"
)
@click.option("-o", "--output", metavar="FILE", help="Write to a file instead of standard output")
@click.option("--profiles", is_flag=True, help="Only print the profile names")
@click.option("-q", "--quiet", is_flag=True, help="Only validate the files")
@click.option("--resolve-image-digests", is_flag=True, help="Pin the images to digests")
@click.option("--services", is_flag=True, help="Only print the service names")
@click.option("--stored", is_flag=True, help="Use and reveal the stack's stored variables")
@click.option("--variables", is_flag=True, help="Only print the variables that the files use, with their defaults")
@click.option("--volumes", is_flag=True, help="Only print the volume names")
@names_argument("SERVICE", required=False)
@click.pass_obj
def config(session: CliSession, /, **params: Any) -> None:
    """Contacts the daemon only for --stored and for digests. `shoal plan` also checks the project against the cluster."""
    flags = read_options(_ConfigFlags, params)
    hashed = flags.hashed.split(",") if flags.hashed and flags.hashed != "*" else []
    loader = ProjectLoader(project_options_from(session, {"names": (*flags.names, *hashed)})).with_manual_jobs()
    if flags.stored:
        loader = with_stored_variables(session.client, loader)

    if flags.variables:
        text = _format_variables(loader, flags.form)
    else:
        project = _load(loader, flags)
        text = _format_project(session, project, flags)

    if flags.quiet:
        return
    if flags.output:
        _write_output(Path(flags.output), text, is_private=flags.stored)
    else:
        print(text, end="")


def _load(loader: ProjectLoader, flags: _ConfigFlags) -> ComposeProject:
    if flags.no_interpolate:
        return loader.load_uninterpolated()
    project = loader.load(checks_dependencies=not flags.no_consistency)
    if not flags.no_consistency:
        errors = find_service_errors(project, _normalize(project, flags), trusts_variables=flags.stored)
        raise_compose_errors(errors, project.compose, EXIT_INVALID_COMPOSE)
        check_manual_jobs(project)
    return project


def _normalize(project: ComposeProject, flags: _ConfigFlags) -> Sections:
    """Return the project as a deploy would send it. Raises CliError if it is invalid."""
    compose = project.compose
    if flags.no_env_resolution:
        services = {name: {**service, "env_file": []} for name, service in compose["services"].items()}
        compose = compose.with_services(services)
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, compose):
        return normalize_project(compose)


def _format_project(session: CliSession, project: ComposeProject, flags: _ConfigFlags) -> str:
    if not project.only:
        project = project._replace(compose=project.compose.with_manual_jobs(list_enabled_jobs(project)))
    selected = {name: project.compose["services"][name] for name in project.only or project.compose["services"]}
    pinned = {}
    if flags.resolve_image_digests or flags.lock_image_digests:
        pinned = _pin_images(session, project, selected)
        selected = {name: service | pinned.get(name, {}) for name, service in selected.items()}

    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        lines = _list_requested(project, selected, flags)
    if lines is not None:
        return "".join(f"{line}\n" for line in lines)

    as_json = flags.form == "json"
    if flags.lock_image_digests:
        return render_compose_sections(_split_jobs(project, pinned), as_json=as_json)
    jobs = project.compose.jobs
    written = {name: jobs[name].definition | pinned.get(name, {}) for name in selected if name in jobs}
    sections = {**project.compose.sections, **_split_jobs(project, selected | written)}
    return render_compose_sections(sections, name=project.name, interpolated=not flags.no_interpolate, as_json=as_json)


def _split_jobs(project: ComposeProject, entries: Mapping[str, dict[str, Any]]) -> Sections:
    jobs = project.compose.jobs
    return {
        "services": {name: entry for name, entry in entries.items() if name not in jobs},
        JOBS_KEY: {name: entry for name, entry in entries.items() if name in jobs},
    }


def _list_requested(
    project: ComposeProject, selected: Mapping[str, dict[str, Any]], flags: _ConfigFlags
) -> Iterable[str] | None:
    """Return the lines of the list that the flags select, or None if they select the whole project."""
    compose = project.compose
    if flags.services:
        return [name for name in selected if name not in compose.jobs]
    if flags.volumes:
        return compose["volumes"]
    if flags.networks:
        return sorted(find_used_resources(selected.values(), "networks"))
    if flags.images:
        return [service.get("image") or built_image_name(project, name) for name, service in selected.items()]
    if flags.profiles:
        return _list_profiles(compose.declared_services)
    if flags.environment:
        return [f"{name}={value}" for name, value in sorted(compose.env.items())]
    if flags.hashed is not None:
        services = _normalize(project, flags)["services"]
        return [f"{name} {_hash_service(services[name])}" for name in sorted(project.options.services or selected)]
    return [] if flags.models else None


def _list_profiles(services: Mapping[str, dict[str, Any]]) -> list[str]:
    profiles = set()
    for name, service in services.items():
        profiles.update(as_str_list(service.get("profiles"), f"services.{name}.profiles"))
    return sorted(profiles)


def _hash_service(service: Mapping[str, Any]) -> str:
    settings = {key: value for key, value in service.items() if key not in _UNHASHED_KEYS}
    return hashlib.sha256(json.dumps(settings, sort_keys=True, default=str).encode()).hexdigest()


def _pin_images(
    session: CliSession, project: ComposeProject, services: Mapping[str, dict[str, Any]]
) -> dict[str, dict[str, str]]:
    """Return the `image` key with a digest, by service. An image that the project builds need not be published."""
    shared = find_image_building_services(project)
    pinned = {}
    for name, service in services.items():
        image = str(service.get("image") or "")
        if "@" in image:
            pinned[name] = {"image": image}
        elif image and (digest := resolve_image_digest(session.client, image).get("Digest")):
            pinned[name] = {"image": f"{normalize_image_name(image)}@{digest}"}
        elif image and not service.get("build") and name not in shared:
            raise CliError(f"service {name}: cannot find the digest of {image}: run `shoal pull {image}` to see why")
    return pinned


def _format_variables(loader: ProjectLoader, form: str | None) -> str:
    compose = loader.read_uninterpolated()
    variables = sorted(describe_variables([compose.with_manual_jobs(compose.jobs).sections, compose.extension]))
    if form is None:
        rows = [[each.name, str(each.is_required).lower(), each.default, each.alternate] for each in variables]
        return "\n".join(render_table([["NAME", "REQUIRED", "DEFAULT VALUE", "ALTERNATE VALUE"], *rows])) + "\n"

    document = {
        each.name: {
            "Name": each.name,
            "DefaultValue": each.default,
            "PresenceValue": each.alternate,
            "Required": each.is_required,
        }
        for each in variables
    }
    return json.dumps(document, ensure_ascii=False) + "\n" if form == "json" else str(yaml.safe_dump(document))


def _write_output(path: Path, text: str, *, is_private: bool) -> None:
    try:
        if is_private:
            path.touch(mode=0o600)
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        raise CliError(f"cannot write {path}: {error.strerror}") from None
