"""Changes variables in the live services, which keep whatever `scale` and `service update` have changed since their deploy."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from common.model import ContainerSpec, Deployment, Service, ServiceSpec, WebRoute
from manager.stacks.plans.spec_merge import merge_spec_change
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.services.pre_start_hooks import without_inheritance
from manager.store.base import StoreView
from manager.validation.normalization import normalize_spec


def patch_live_specs(view: StoreView, name: str, running: Deployment, changed: Deployment) -> dict[str, ServiceSpec]:
    """Return the stored spec of each service in `running.only`, with the settings in which `changed` differs. Raises InvalidArgument.

    Secrets and configs with new content are referenced by name, for the planner to resolve.
    """
    before = prepare_deployment(name, running)
    after = prepare_deployment(name, changed)
    renewed = {where for where, data in changed.contents.items() if data != running.contents.get(where)}
    secrets = {each["Name"] for key, each in after.translated.secrets.items() if f"secrets.{key}" in renewed}
    configs = {each["Name"] for key, each in after.translated.configs.items() if f"configs.{key}" in renewed}

    specs = {}
    for key in before.services.keys() & after.services.keys() & {*running.only}:
        old = normalize_spec(view, before.services[key], ServiceSpec())
        new = normalize_spec(view, after.services[key], ServiceSpec())
        old = replace(old, web=[_without_route_files(route, secrets, configs) for route in old.web])
        for service in view.find(Service, "name", new.name):
            base = without_inheritance(old, service.spec)
            specs[key] = _without_file_ids(merge_spec_change(service.spec, base, new), secrets, configs)
    return specs


def _without_route_files(route: WebRoute, secrets: Collection[str], configs: Collection[str]) -> WebRoute:
    """Remove the references to these files, so that they count as changed."""
    return replace(
        route,
        certificate="" if route.certificate in secrets else route.certificate,
        client_ca="" if route.client_ca in secrets else route.client_ca,
        basic_auth_secret="" if route.basic_auth_secret in secrets else route.basic_auth_secret,
        errors={status: name for status, name in route.errors.items() if name not in configs},
    )


def _without_file_ids(spec: ServiceSpec, secrets: Collection[str], configs: Collection[str]) -> ServiceSpec:
    container = spec.task_template.container_spec or ContainerSpec()
    container = replace(
        container,
        secrets=[replace(each, secret_id="") if each.secret_name in secrets else each for each in container.secrets],
        configs=[replace(each, config_id="") if each.config_name in configs else each for each in container.configs],
    )
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
