"""Names the services and settings of a cluster to which the changelog's upgrade steps apply. A release replaces these steps."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from cli.api.client import DaemonClient
from cli.api.urls import STACKS_PATH
from cli.provision.findings import WARNING, Finding
from cli.provision.upgrade.plan import NodeUpgrade
from common.compose.runtime_policy import COMPOSE_POLICY, runtime_policy
from common.compose.service_names import compose_service_key, is_pre_start_job
from common.compose.shared_storage import forbids_second_writer, list_written_storage
from common.model import ContainerSpec, ServiceSpec
from common.model.finishing import can_outlast_overlap_delay
from common.one_off import ONE_OFF_LABEL
from common.protocol.slot_pins import PINS_PATH
from common.specs.bind_mounts import writable_host_paths
from common.specs.known_software import DATA_STORE_IMAGES
from common.specs.project_mounts import is_unpinned_project_file
from common.text.image_reference import parse_reference
from common.version import parse_version

if TYPE_CHECKING:
    from common.responses.services import PinJson, PinListingJson
    from common.responses.stacks import StackDetailJson, StackJson
    from common.responses.web import WebSettingsJson

WEB_SETTINGS_PATH = "/shoal/v1/cluster/web/settings"
_RELEASE_BEFORE_STEPS = (0, 8)


class ClusterState(NamedTuple):
    services: Sequence[ServiceSpec] = ()
    shared_paths: Sequence[str] = ()
    trusted_proxies: Sequence[str] = ()
    followed_stacks: Sequence[str] = ()
    with_anonymous_data: Collection[str] = ()  # service names


def needs_upgrade_steps(upgrade: NodeUpgrade) -> bool:
    installed = parse_version(upgrade.node.version)
    return upgrade.is_needed and installed is not None and (installed.major, installed.minor) == _RELEASE_BEFORE_STEPS


def fetch_cluster_state(client: DaemonClient) -> ClusterState:
    services = [msgspec.convert(service["Spec"], ServiceSpec) for service in client.get("/services")]
    pins: PinListingJson = client.get(PINS_PATH)
    web: WebSettingsJson = client.get(WEB_SETTINGS_PATH)
    stacks: list[StackJson] = client.get(STACKS_PATH)
    followed = [stack["Name"] for stack in stacks if _is_followed(client, stack["Name"])]
    with_anonymous_data = {pin["Service"] for pin in pins["Pins"] if _has_anonymous_data(pin)}
    return ClusterState(services, pins["SharedPaths"], web["Trusted"], followed, with_anonymous_data)


def _has_anonymous_data(pin: PinJson) -> bool:
    return any(reason.startswith("anonymous volume") for reason in pin["Reasons"])


def _is_followed(client: DaemonClient, name: str) -> bool:
    stack: StackDetailJson = client.get(f"{STACKS_PATH}/{name}")
    return bool(stack.get("Follow"))


def describe_affected(state: ClusterState) -> Iterator[Finding]:
    """Yield a warning for each upgrade step that applies to something in the cluster."""
    lasting = [spec for spec in state.services if ONE_OFF_LABEL not in spec.labels]
    select = partial(_select_names, lasting)
    steps = (
        (
            select(partial(_stops_following_its_tag, with_anonymous_data=state.with_anonymous_data)),
            "a service with data now keeps its image when a public tag moves, and a data store when any tag does. "
            "If you release by pushing such a tag, set `pull_policy: always`",
        ),
        (
            select(partial(_is_sole_writer, shared_paths=state.shared_paths)),
            "a single replica that writes to shared storage now gets a successor only once it has certainly stopped, and "
            "three managers stop it after 45 seconds without a quorum. "
            "If two tasks may overlap and it has no data in a local volume, set `order: start-first`",
        ),
        (
            select(_overlaps_its_replacement),
            "a worker with a long `stop_grace_period` now finishes its job next to its replacement. "
            "If two must never run together, set `order: stop-first`",
        ),
        (
            select(_has_update_config),
            "the keys that an `update_config` or `rollback_config` omits now keep Shoal's defaults. "
            "To keep Swarm's, write `order: stop-first` and `failure_action: pause`",
        ),
        (
            select(_is_hook),
            "a `pre_start` hook now inherits its service's `user`, `cap_drop`, `read_only` and `entrypoint`. "
            "Override those that it cannot run with",
        ),
        (
            state.trusted_proxies,
            "a trusted proxy now supplies only the client's address and scheme. If yours sets other X-Forwarded headers, "
            "name each with `shoal web update --trusted-header` right after the upgrade",
        ),
        (
            state.followed_stacks,
            "a followed commit now fails if its files have an old spelling, and is confined to its stack "
            "once one has passed without the admin role",
        ),
    )
    for names, step in steps:
        if names:
            yield Finding("", f"{', '.join(sorted(names))}: {step}", WARNING)


def _select_names(specs: Sequence[ServiceSpec], is_affected: Callable[[ServiceSpec], bool]) -> list[str]:
    return [spec.name for spec in specs if is_affected(spec)]


def _stops_following_its_tag(spec: ServiceSpec, with_anonymous_data: Collection[str]) -> bool:
    """Whether another registry requires credentials shows only in a deploy, so its images count as public."""
    container = spec.task_template.container_spec
    if container is None or container.pull_policy or not runtime_policy(spec.labels).is_deployed_with_project:
        return False

    image = parse_reference(container.image)
    if image.is_official or not image.tag:
        return False
    if image.domain.startswith("localhost:") and image.path.rpartition("/")[2] not in DATA_STORE_IMAGES:
        return False  # the built-in registry
    return _has_data(spec) or spec.name in with_anonymous_data


def _has_data(spec: ServiceSpec) -> bool:
    container = spec.task_template.container_spec or ContainerSpec()
    volumes = (mount for mount in container.mounts if mount.type == "volume" and not is_unpinned_project_file(mount))
    return any(not mount.read_only for mount in volumes) or bool(writable_host_paths(spec.task_template))


def _is_sole_writer(spec: ServiceSpec, shared_paths: Sequence[str]) -> bool:
    return forbids_second_writer(spec) and bool(list_written_storage(spec.task_template, shared_paths))


def _overlaps_its_replacement(spec: ServiceSpec) -> bool:
    is_exposed = bool(spec.web or (spec.endpoint_spec and spec.endpoint_spec.ports))
    if runtime_policy(spec.labels) is not COMPOSE_POLICY or spec.update_config or is_exposed or _has_data(spec):
        return False
    return can_outlast_overlap_delay(spec.task_template)


def _has_update_config(spec: ServiceSpec) -> bool:
    """The stored config has Swarm's defaults in place of the omitted keys."""
    if not runtime_policy(spec.labels).guards_updates:
        return False
    configs = filter(None, (spec.update_config, spec.rollback_config))
    return any(config.order == "stop-first" or config.failure_action == "pause" for config in configs)


def _is_hook(spec: ServiceSpec) -> bool:
    return is_pre_start_job(compose_service_key(spec.name, spec.labels))
