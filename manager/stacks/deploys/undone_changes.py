"""Names the direct changes to a service that a deploy undoes. It never shows their values, which can be secret.

A setting was changed directly if the running spec differs from the last declaration. The planner and admission also complete a spec,
so whatever they write is left out of the comparison.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model import ContainerSpec, ServiceMode, ServiceSpec, UpdateConfig, WebRoute
from common.model.service import NetworkAttachmentConfig, Placement
from common.notation.web import WEB_LABEL
from common.project_paths import stack_of_project_volume
from common.text.image_reference import parse_reference
from manager.stacks.deploys.declarations import Declaration, list_own_routes
from manager.stacks.plans.spec_diff import diff_service_specs
from manager.stacks.services.pre_start_hooks import without_inheritance
from manager.state.lookup import summarize_names
from manager.state.tasks.specs import normalize_service_spec
from manager.store.base import StoreView
from manager.validation.normalization import normalize_spec

_NAMED_ENTRIES = ("environment", "deploy", "x-shoal")  # the settings whose entries are named separately


def list_undone_changes(view: StoreView, last: Declaration, live: ServiceSpec, new: ServiceSpec) -> list[str]:
    """Return the settings that `live` has changed since the declaration `last`, and that `new` changes again, except the count."""
    last = last._replace(spec=without_inheritance(last.spec, live))
    try:
        before, running, after = (_to_comparable(view, spec, last) for spec in (last.spec, live, new))
    except InvalidArgument:
        return []  # admission reports it

    names = []
    if direct := {field.name for field in diff_service_specs(view, before, running)}:
        names += [_shorten(field.name) for field in diff_service_specs(view, running, after) if field.name in direct]
    if routes := [*_list_undone_routes(last.spec, live, new)]:
        names.append(f"the route {summarize_names(routes)}")
    return [*dict.fromkeys(names)]


def _shorten(name: str) -> str:
    parts = name.split(".")
    return ".".join(parts[:2]) if parts[0] in _NAMED_ENTRIES else parts[0]


def _list_undone_routes(last: ServiceSpec, live: ServiceSpec, new: ServiceSpec) -> Iterator[str]:
    """Yield the declared routes that were changed or removed directly."""
    before, running, after = (_index_routes(spec) for spec in (last, live, new))
    for address, route in before.items():
        if running.get(address) not in (route, after.get(address)):
            yield address


def _index_routes(spec: ServiceSpec) -> dict[str, WebRoute]:
    """A declaration has the names of secrets and configs, and a running spec their IDs, so only their presence is compared."""
    routes = {}
    for route in list_own_routes(spec):
        routes[route.host_path] = replace(
            route,
            certificate=route.certificate and "set",
            client_ca=route.client_ca and "set",
            basic_auth_secret=route.basic_auth_secret and "set",
            errors=dict.fromkeys(route.errors, "set"),
        )
    return routes


def _to_comparable(view: StoreView, spec: ServiceSpec, declaration: Declaration) -> ServiceSpec:
    last = declaration.spec
    spec = normalize_service_spec(normalize_spec(view, spec, spec))
    template = spec.task_template
    template = replace(
        template,
        container_spec=_to_comparable_container(template.container_spec or ContainerSpec(), last),
        placement=replace(template.placement or Placement(), platforms=[], pinned=None),
        networks=[NetworkAttachmentConfig(target=network.target) for network in template.networks],
        force_update=0,
    )
    return replace(
        spec,
        name="",
        labels={name: value for name, value in spec.labels.items() if not name.startswith(WEB_LABEL)},
        task_template=template,
        mode=ServiceMode() if spec.mode.replicated else spec.mode,
        update_config=_without_defaults(spec.update_config, last.update_config),
        rollback_config=_without_defaults(spec.rollback_config, last.rollback_config),
        depends_on=[each for each in spec.depends_on if each.service not in declaration.undefined_dependencies],
        web=[],
    )


def _to_comparable_container(container: ContainerSpec, last: ServiceSpec) -> ContainerSpec:
    image = parse_reference(container.image)
    if "@" not in (last.task_template.container_spec or ContainerSpec()).image:  # the planner has added the digest
        image = image._replace(digest="")

    return replace(
        container,
        image=image.with_default_tag().familiar_reference,
        mounts=[mount for mount in container.mounts if not stack_of_project_volume(mount.source)],
        secrets=[replace(each, secret_id="") for each in container.secrets],
        configs=[replace(each, config_id="") for each in container.configs],
    )


def _without_defaults(config: UpdateConfig | None, declared: UpdateConfig | None) -> UpdateConfig | None:
    """Clear the keys that a declared config omits, because the release that deployed it may have stored its defaults there."""
    if config is None or declared is None:
        return config
    return replace(
        config,
        failure_action=declared.failure_action and config.failure_action,
        monitor=declared.monitor and config.monitor,
        order=declared.order and config.order,
    )
