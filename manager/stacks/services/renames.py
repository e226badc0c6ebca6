"""Treats a renamed `shoal up` service like an updated one: if it fails, it is rolled back to the removed service's version.

That version runs under the new name, so the updater's rollback, with its permission checks, applies unchanged.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from common.auth import caller
from common.compose.names import VOLUMES_RENEWED_LABEL
from common.compose.service_names import SERVICE_KEY_LABEL
from common.model import ContainerSpec, Service, ServiceSpec
from common.one_off import ONE_OFF_LABEL
from common.specs.bind_mounts import writable_host_paths
from common.specs.ports import claimed_ports
from common.validation.service import is_same_service_mode
from common.web.service_routes import explicit_web_routes
from manager.state.grants import name_update_author
from manager.state.images import pull_credentials
from manager.state.services.dependencies import is_awaited_to_complete
from manager.state.services.policy import service_policy
from manager.state.services.stable_version import describe_working_version, with_inherited_fallback
from manager.state.tasks.slots import has_job_mode
from manager.state.vault import Vault
from manager.state.volumes.slot_pins import current_slot_pins
from manager.store.base import Change, PutObject, StoreView
from manager.store.indices import port_key

# Maps each port, route, volume and host path that a service uses to its path in the container, or to "" if it has none.
Claims = dict[str, str]


def with_rename_fallbacks(
    view: StoreView, planned: StoreView, stack: str, changes: Sequence[Change], vault: Vault
) -> list[Change]:
    """Return a deploy's `changes`, with a fallback for each renamed service. `planned` is the state after the deploy."""
    renamed: dict[str, Change] = {}
    for removed, created in find_renames(stack_services_by_id(view, stack), stack_services_by_id(planned, stack)):
        if _can_roll_back(planned, created) and not _has_data_under_its_name(view, removed):
            renamed[created.id] = PutObject(_inherit_fallback(view, removed, created, vault))
    return [renamed.get(change.object.id, change) for change in changes]


def stack_services_by_id(view: StoreView, stack: str) -> dict[str, Service]:
    services = (service for service in view.find(Service, "stack", stack) if not service.pending_delete)
    return {service.id: service for service in services if ONE_OFF_LABEL not in service.spec.labels}


def find_renames(before: dict[str, Service], after: dict[str, Service]) -> list[tuple[Service, Service]]:
    """Pair each removed service with the new service that alone takes over something that only the removed one used.

    Services that are split or merged have no single predecessor or successor, so they are not paired.
    """
    removed_ids = before.keys() - after.keys()
    if not removed_ids or after.keys() <= before.keys():
        return []
    old_claims = {id: _claims(service.spec) for id, service in before.items()}
    new_claims = {id: _claims(service.spec) for id, service in after.items()}

    predecessors: dict[str, list[Service]] = {}  # by the ID of the new service
    for removed_id in removed_ids:
        shared = {name for id, claims in old_claims.items() if id != removed_id for name in claims}
        own = {name: path for name, path in old_claims[removed_id].items() if name not in shared}
        successors = _find_successors(own, new_claims)
        if len(successors) != 1 or successors[0] in before:
            continue
        # A service that mounts the data at another path, such as a backup tool, does not replace its owner.
        if new_claims[successors[0]].items() & own.items():
            predecessors.setdefault(successors[0], []).append(before[removed_id])
    return [(removed[0], after[id]) for id, removed in predecessors.items() if len(removed) == 1]


def _find_successors(own: Claims, new_claims: dict[str, Claims]) -> list[str]:
    """Return the services that take over something. One that only shares what another takes over, such as its uploads, does not."""
    taken = {id: names for id, claims in new_claims.items() if (names := claims.keys() & own.keys())}
    largest = max(taken.values(), key=len, default=set())
    return [id for id, names in taken.items() if not names < largest]


def _claims(spec: ServiceSpec) -> Claims:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    claims = {f"port {port_key(port)}": "" for port in claimed_ports(ports)}
    for route in explicit_web_routes(spec):
        claims[f"route {route.host_path}"] = ""
    for mount in (spec.task_template.container_spec or ContainerSpec()).mounts:
        if mount.type == "volume" and not mount.anonymous and not mount.read_only:
            claims[f"volume {mount.source}"] = mount.target
    for target, path in writable_host_paths(spec.task_template).items():
        claims[f"path {path}"] = target
    return claims


def _can_roll_back(planned: StoreView, created: Service) -> bool:
    policy = service_policy(created)
    if not policy.tracks_stable_version or policy.update.failure_action != "rollback":
        return False
    if created.spec.canary or has_job_mode(created):
        return False
    return not is_awaited_to_complete(planned, created)


def _has_data_under_its_name(view: StoreView, service: Service) -> bool:
    """Return whether the service's version would start without some of its data if it ran under another name."""
    mounts = (service.spec.task_template.container_spec or ContainerSpec()).mounts
    if any(".Service." in mount.source for mount in mounts):
        return True
    return any(pin.volume_paths for pin in current_slot_pins(view, service))


def _inherit_fallback(view: StoreView, removed: Service, created: Service, vault: Vault) -> Service:
    """Return `created` as an update of the last working version of `removed`, or unchanged if there is no such version."""
    if removed.fallback:
        fallback = removed.fallback
        spec = removed.previous_spec
        credentials = removed.previous_credentials
    elif not removed.canary_state and (working := describe_working_version(view, removed)):
        fallback = working
        spec = removed.spec
        credentials = removed.credentials
    else:
        return created
    if spec is None or removed.stopped or not is_same_service_mode(spec.mode, created.spec.mode):
        return created

    identity = caller.current_caller()
    return replace(
        with_inherited_fallback(view, created, _under_new_name(spec, created.spec), fallback),
        previous_credentials=pull_credentials.transfer_credentials(vault, credentials, removed.id, created.id),
        updated_by=name_update_author(identity),
    )


def _under_new_name(old: ServiceSpec, new: ServiceSpec) -> ServiceSpec:
    """Return `old` with the name of `new` and the aliases of both, because other services may use either name."""
    labels = {
        name: value for name, value in old.labels.items() if name not in (SERVICE_KEY_LABEL, VOLUMES_RENEWED_LABEL)
    }
    if SERVICE_KEY_LABEL in new.labels:
        labels[SERVICE_KEY_LABEL] = new.labels[SERVICE_KEY_LABEL]

    new_aliases = {network.target: network.aliases for network in new.task_template.networks}
    networks = []
    for network in old.task_template.networks:
        aliases = dict.fromkeys([*network.aliases, *new_aliases.get(network.target, ())])
        networks.append(replace(network, aliases=[*aliases]))
    template = replace(old.task_template, networks=networks)
    return replace(old, name=new.name, labels=labels, task_template=template, networks=networks if old.networks else [])
