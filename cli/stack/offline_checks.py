"""Runs the managers' checks that need no cluster: for `compose config`, and for manual jobs, which no deploy sends to them."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, raise_compose_errors, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.stack.build.config import check_build_keys
from cli.stack.checkout.shared_images import built_image_name
from common.api.parse import convert_json_object
from common.compose.errors import ComposeError, is_subpath
from common.compose.names import Sections
from common.compose.project import translate_project
from common.composefile.normalize import apply_profiles, drop_dependencies, normalize_project
from common.errors import InvalidArgument
from common.limits import LimitExceeded
from common.model import ContainerSpec, ServiceSpec
from common.validation.service import check_service_spec
from common.validation.spelling import normalize_spelling


def find_service_errors(project: ComposeProject, sections: Sections, *, trusts_variables: bool) -> list[ComposeError]:
    """Return the errors in the normalized `sections`. Raises CliError for those of a build.

    Unless it `trusts_variables`, it omits the errors that a value for an unset variable may correct.
    """
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        for name, service in sections["services"].items():
            check_build_keys(service.get("build"), f"services.{name}.build")

    services = {
        name: {**service, "image": built_image_name(project, name)} if service.get("build") else service
        for name, service in sections["services"].items()
    }
    translated = translate_project(project.name, {**sections, "services": services})
    errors = [*translated.errors]
    for name, request in translated.services.items():
        if name not in project.compose.unselected_services and (message := _describe_invalid_spec(request)):
            errors.append(ComposeError(f"services.{name}", message))

    return [error for error in errors if trusts_variables or not project.compose.has_unset_variable(error.where)]


def check_manual_jobs(project: ComposeProject) -> None:
    """Raise CliError if an enabled manual job is invalid, unless the command names services.

    Such a job may get its variables and env files only when it is run.
    """
    compose = project.compose
    jobs = [*filter(compose.is_manual_job, list_enabled_jobs(project))]
    if not jobs or project.options.services:
        return

    deployed = compose["services"]
    added = {name: drop_dependencies(compose.declared_services[name], [*project.inactive]) for name in jobs}
    without_files = {name: {**service, "env_file": []} for name, service in (deployed | added).items()}
    compose = compose.with_services(without_files).with_selection(jobs)
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, compose):
        try:
            sections = normalize_project(compose)
        except ComposeError as error:
            if compose.has_unset_variable(error.where):
                return
            raise

    errors = find_service_errors(project._replace(compose=compose), sections, trusts_variables=False)
    own = [error for error in errors if not any(is_subpath(error.where, f"services.{name}") for name in deployed)]
    raise_compose_errors(own, compose, EXIT_INVALID_COMPOSE)


def list_enabled_jobs(project: ComposeProject) -> list[str]:
    compose = project.compose
    profiles = ",".join(project.options.profiles) or compose.env.get("COMPOSE_PROFILES", "")
    jobs = compose.with_services({name: job.service for name, job in compose.jobs.items()})
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, compose):
        enabled, _ = apply_profiles(jobs, profiles, checks_dependencies=False)
    return [*enabled["services"]]


def _describe_invalid_spec(request: dict[str, Any]) -> str:
    try:
        spec = normalize_spelling(convert_json_object(request, ServiceSpec), ServiceSpec())
        check_service_spec(_with_placeholders(spec))
    except LimitExceeded:
        return ""  # the cluster may allow more
    except InvalidArgument as error:
        return error.message
    return ""


def _with_placeholders(spec: ServiceSpec) -> ServiceSpec:
    """Stand in for what a deploy resolves: the IDs of secrets and configs, and the project's paths, which may be Windows paths."""
    container = spec.task_template.container_spec or ContainerSpec()
    container = replace(
        container,
        secrets=[replace(each, secret_id=each.secret_name) for each in container.secrets],
        configs=[replace(each, config_id=each.config_name) for each in container.configs],
        mounts=[replace(each, source="/") if each.type == "bind" else each for each in container.mounts],
    )
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
