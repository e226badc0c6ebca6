"""Gives services their own versions of secrets and configs (manager/stacks/service_files.py) in a deploy."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from common.model import ContainerSpec, Service, ServiceSpec, WebRoute
from manager.stacks.plans.object_plan import ObjectDeployPlan
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.plans.translate import MountedFile, PreparedDeployment, prepare_deployment
from manager.stacks.revisions import deployment_from_revision, find_stack, read_service_files
from manager.stacks.secrets_configs import SecretOrConfigKind, mark_superseded, plan_secret_or_config
from manager.stacks.service_files import ServiceFiles, list_file_versions, select_exceptions, split_by_files
from manager.state.vault import Vault
from manager.store.base import PutObject, StoreView
from manager.validation.references import referenced_object_ids


def with_service_files(prepared: PreparedDeployment, files: ServiceFiles) -> PreparedDeployment:
    """Return `prepared` with these versions. A version can have another name than the project's, or be external."""
    exceptions = select_exceptions(prepared.deployment, files)
    specs = {**prepared.services}
    mounted = []
    for part in split_by_files(prepared.deployment, {use.service for use in files} & specs.keys(), exceptions):
        own = prepared
        if any(use.service in part.only for use in exceptions):
            own = prepare_deployment(prepared.name, part)
        specs |= {key: spec for key, spec in own.services.items() if key in part.only}

        requests = {"secrets": own.translated.secrets, "configs": own.translated.configs}
        for use, version in files.items():
            if use.service in part.only:
                mounted.append(MountedFile(use, version, requests[use.section].get(use.key)))
    return prepared._replace(services=specs, mounted_files=mounted)


def keep_unedited_files(view: StoreView, prepared: PreparedDeployment, vault: Vault) -> PreparedDeployment:
    """The dashboard's editor shows one version of each file. Unless the user changes that, each service keeps its own."""
    deployment = prepared.deployment
    stack = find_stack(view, prepared.name)
    if stack is None or not (deployment.is_edit or deployment.keep_contents):
        return prepared

    files = read_service_files(stack, stack.current_revision, vault)
    services = {use.service for use in files}
    shown = list_file_versions(deployment_from_revision(stack, stack.current_revision, vault, ""), services)
    edited = list_file_versions(deployment, services)
    unedited = {use: version for use, version in files.items() if use in edited and edited[use].is_same(shown[use])}
    return with_service_files(prepared, unedited)


def plan_mounted_file(
    view: StoreView, kind: SecretOrConfigKind, stack: str, file: MountedFile, taken: Collection[str], id: str
) -> ObjectDeployPlan:
    """Plan the object for a version. If its name is `taken` by another version, it is stored as a superseded object."""
    assert file.request is not None
    plan = plan_secret_or_config(view, kind, stack, file.use.key, file.request, file.version.content or b"", id)
    if file.request["Name"].lower() not in taken:
        return plan

    step = DeployPlanStep(kind=kind.name, name=plan.step.name, key=file.use.where, action="create")
    created = (change.object for change in plan.changes if change.object.id == id)
    return ObjectDeployPlan(step, tuple(PutObject(mark_superseded(each)) for each in created))


def find_file_object(
    view: StoreView, kind: SecretOrConfigKind, file: MountedFile, service: str, created: Collection[str]
) -> str:
    """Return the ID of an object that holds the version, or "". One that the service mounts comes first, to avoid a restart."""
    assert file.request is not None
    name = file.request["Name"]
    is_template = bool(file.request.get("Templating"))
    for each in _list_candidates(view, kind, name, service, created):
        has_name = name == each.spec.name or (each.pending_delete and _is_superseded(each, name))
        if has_name and kind.data(each) == file.version.content and bool(each.spec.templating) == is_template:
            return str(each.id)
    return ""


def _list_candidates(
    view: StoreView, kind: SecretOrConfigKind, name: str, service: str, created: Collection[str]
) -> Iterator[Any]:
    mounted = [id for each in view.find(Service, "name", service) for id in sorted(referenced_object_ids(each.spec))]
    yield from filter(None, (view.get(kind.object_type, id) for id in (*mounted, *created)))
    yield from (each for each in view.find(kind.object_type, "name", name.lower()) if not each.pending_delete)


def _is_superseded(file: Any, name: str) -> bool:
    original = replace(file, spec=replace(file.spec, name=name))
    return bool(mark_superseded(original).spec.name == file.spec.name)


def with_file_id(spec: ServiceSpec, section: str, name: str, id: str) -> ServiceSpec:
    """Resolve the references to the secret or config with this name, except those that a live spec has resolved."""
    container = spec.task_template.container_spec or ContainerSpec()
    if section == "secrets":
        secrets = [
            replace(each, secret_id=each.secret_id or id) if each.secret_name == name else each
            for each in container.secrets
        ]
        container = replace(container, secrets=secrets)
    else:
        configs = [
            replace(each, config_id=each.config_id or id) if each.config_name == name else each
            for each in container.configs
        ]
        container = replace(container, configs=configs)

    routes = [_with_route_file_ids(route, section, {name: id}) for route in spec.web]
    return replace(spec, web=routes, task_template=replace(spec.task_template, container_spec=container))


def _with_route_file_ids(route: WebRoute, section: str, ids: Mapping[str, str]) -> WebRoute:
    if section == "configs":
        return replace(route, errors={status: ids.get(name, name) for status, name in route.errors.items()})
    return replace(
        route,
        certificate=ids.get(route.certificate, route.certificate),
        client_ca=ids.get(route.client_ca, route.client_ca),
        basic_auth_secret=ids.get(route.basic_auth_secret, route.basic_auth_secret),
    )
