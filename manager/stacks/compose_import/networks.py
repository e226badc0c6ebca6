"""Compares the networks of Compose's containers with the stack's, which Docker's other containers cannot join."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from common.model import Network, Service, ServiceSpec
from common.model.compose_import import ComposeContainer, ComposeNetwork, FoundComposeProject, ImportDifference
from common.web.service_routes import closed_traefik_paths, explicit_web_routes, traefik_routes
from manager.stacks.compose_import.mounts import container_spec_of
from manager.stacks.plans.translate import PreparedDeployment
from manager.state.lookup import summarize_names
from manager.store.base import StoreView

_TUNNEL_IMAGE = re.compile(r"\b(autossh|cloudflared|frpc|netbird|newt|ngrok|rathole|tailscale|wireguard|zerotier)\b")
_PROXY_GUIDE = "docs/guides/move-server.md"

Specs = Mapping[str, ServiceSpec]  # by compose key, with the cluster's setting for Traefik's labels


def find_network_obstacles(
    view: StoreView, prepared: PreparedDeployment, specs: Specs, project: FoundComposeProject
) -> Iterator[str]:
    is_reachable = any(explicit_web_routes(spec) or _publishes_ports(spec) for spec in specs.values())
    shared = next((network for network in project.networks if network.has_running_neighbors), None)
    if shared and not is_reachable:
        yield (
            f"{_describe_neighbors(shared)}, which has no route or published port. Add one (for Traefik's labels, run "
            f"`shoal web update --labels traefik`), and let the proxy forward to it, as in {_PROXY_GUIDE}"
        )
    elif project.is_running and (entrance := _find_open_entrance(view, prepared, is_reachable=is_reachable)):
        yield (
            f"{entrance}, so the stack could receive requests while it is being tested: run `docker compose stop` on the "
            "node, to import without that test"
        )


def find_route_obstacles(services: Mapping[str, Service]) -> Iterator[str]:
    """Name the routers that would stop serving. It takes the planned services, which have their shared middlewares."""
    if any(_runs_traefik(service.spec) for service in services.values()):
        return
    for key, service in services.items():
        if closed := closed_traefik_paths(service.spec):
            yield from (f"service {key}: {note}" for note in traefik_routes(service.spec).notes)
            yield (
                f"{summarize_names(sorted(closed))} would respond with status 503: replace the unsupported labels of "
                f"service {key} in your checkout, or declare the route in x-shoal.web"
            )


def compare_networks(
    prepared: PreparedDeployment, specs: Specs, project: FoundComposeProject
) -> Iterator[ImportDifference]:
    for network in project.networks:
        yield from _compare_network(prepared, network)

    for container in project.containers:
        if spec := specs.get(container.service):
            names = sorted(attachment.target for attachment in spec.task_template.networks) or ["bridge"]
            if names != container.networks:
                change = f"from {', '.join(container.networks) or 'none'} to {', '.join(names)}"
                yield ImportDifference(text=f"service {container.service}: its networks change {change}")
            yield from _compare_aliases(container, spec)

    if not any(_runs_traefik(spec) for spec in specs.values()):
        for key, spec in specs.items():
            if not explicit_web_routes(spec) and traefik_routes(spec).routes:
                remedy = "run `shoal web update --labels traefik`"
                yield ImportDifference(text=f"service {key}: its Traefik labels create no route: {remedy}")


def _compare_aliases(container: ComposeContainer, spec: ServiceSpec) -> Iterator[ImportDifference]:
    implicit = {container.service, container.name, container.hostname, container.id[:12]}
    old = {*container.aliases} - implicit
    new = {alias for attachment in spec.task_template.networks for alias in attachment.aliases} - implicit
    if old != new:
        change = f"from {', '.join(sorted(old)) or 'none'} to {', '.join(sorted(new)) or 'none'}"
        text = f"service {container.service}: its network aliases change {change}"
        yield ImportDifference(text=text, needs_acceptance=False)


def _compare_network(prepared: PreparedDeployment, old: ComposeNetwork) -> Iterator[ImportDifference]:
    if old.neighbors:
        yield ImportDifference(text=f"{_describe_neighbors(old)}. A proxy must forward to it, as in {_PROXY_GUIDE}")

    new = next((each for each in prepared.translated.networks.values() if each["Name"] == old.name), {})
    if new and bool(new.get("Internal")) != old.is_internal:
        yield ImportDifference(text=f"network {old.name}: Internal changes to {not old.is_internal}")
    subnets = sorted(pool["Subnet"] for pool in (new.get("IPAM") or {}).get("Config") or () if pool.get("Subnet"))
    if subnets != old.subnets:
        text = (
            f"network {old.name}: the subnet changes from {', '.join(old.subnets)} to "
            f"{', '.join(subnets) or 'one of the cluster'}. Update rules that name it, as in pg_hba.conf or trusted proxies"
        )
        yield ImportDifference(text=text, needs_acceptance=False)


def _describe_neighbors(network: ComposeNetwork) -> str:
    names = summarize_names(network.neighbors)
    return f"the other containers on network {network.name} ({names}) lose their connection to the project"


def _find_open_entrance(view: StoreView, prepared: PreparedDeployment, *, is_reachable: bool) -> str:
    """Describe a way into the stack that withholding its ports and routes does not close, or return ""."""
    for key, spec in prepared.services.items():
        for attachment in spec.task_template.networks:
            if _is_open_network(view, prepared, attachment.target):
                return f"service {key} is on network {attachment.target}"
        if _TUNNEL_IMAGE.search(container_spec_of(spec).image):
            return f"service {key} runs a tunnel"
    return "" if is_reachable else "the project gets its work without a published port"


def _is_open_network(view: StoreView, prepared: PreparedDeployment, name: str) -> bool:
    """Return whether clients can reach the stack through the network. Other backends of the proxy are not clients."""
    for request in prepared.translated.networks.values():
        if request["Name"] == name:
            return request.get("Driver") not in (None, "", "overlay", "bridge")
    if name in ("host", "bridge", "none"):
        return name != "none"

    for network in view.find(Network, "name", name):  # the deploy reports a missing one
        others = [service.spec for service in view.find(Service, "network", network.id)]
        return network.spec.driver != "overlay" or not all(map(_is_proxy_backend, others))
    return False


def _is_proxy_backend(spec: ServiceSpec) -> bool:
    return bool(explicit_web_routes(spec)) and not _publishes_ports(spec)


def _publishes_ports(spec: ServiceSpec) -> bool:
    return bool(spec.endpoint_spec and spec.endpoint_spec.ports)


def _runs_traefik(spec: ServiceSpec) -> bool:
    return "traefik" in container_spec_of(spec).image and _publishes_ports(spec)
