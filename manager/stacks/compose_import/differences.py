"""Lists what an import changes for the project's services and for the rest of its server."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from common.model.compose_import import FoundComposeProject, ImportDifference
from common.specs.bind_mounts import is_within
from manager.stacks.compose_import.checks import has_same_image_name
from manager.stacks.compose_import.mounts import MountMatcher, container_spec_of
from manager.stacks.compose_import.networks import Specs, compare_networks
from manager.stacks.translate import PreparedDeployment


def find_differences(
    prepared: PreparedDeployment, specs: Specs, project: FoundComposeProject, mounts: MountMatcher
) -> list[ImportDifference]:
    differences = [
        *project.differences,
        *mounts.differences,
        *_compare_replicas(prepared, project),
        *_compare_images(prepared, project),
        *compare_networks(prepared, specs, project),
        *_describe_host_references(project, mounts),
        *map(_describe_placeholder, project.containers_without_fence),
    ]
    return [*dict.fromkeys(differences)]


def _compare_replicas(prepared: PreparedDeployment, project: FoundComposeProject) -> Iterator[ImportDifference]:
    counts = Counter(container.service for container in project.containers)
    running = {container.service for container in project.containers if container.is_running}
    for key, spec in prepared.services.items():
        replicas = spec.mode.replicated.replicas if spec.mode.replicated else None
        if replicas is None:
            replicas = 1
        if replicas != counts[key]:
            text = f"service {key}: the number of containers changes from {counts[key]} to {replicas}"
            yield ImportDifference(text=text, needs_acceptance=not counts[key])
        elif replicas and running and key not in running:
            has_ports = bool(spec.endpoint_spec and spec.endpoint_spec.ports)
            yield ImportDifference(text=f"service {key}: it is stopped, and starts again", needs_acceptance=has_ports)


def _compare_images(prepared: PreparedDeployment, project: FoundComposeProject) -> Iterator[ImportDifference]:
    for container in project.containers:
        key = container.service
        if key not in prepared.services or key in prepared.deployment.built_services:
            continue
        if not has_same_image_name(container, prepared.services[key]):
            image = container_spec_of(prepared.services[key]).image
            text = f"service {key}: Image changes from {container.image} to {image}"
            yield ImportDifference(text=text, needs_acceptance=False)
        elif container.has_lost_image:
            text = (
                f"service {key}: Docker no longer has its container's image, so it gets the current {container.image}"
            )
            yield ImportDifference(text=text)


def _describe_host_references(project: FoundComposeProject, mounts: MountMatcher) -> Iterator[ImportDifference]:
    copied = {source for volume in mounts.volumes.values() for source in volume.sources.values()}
    remedy = "To use it in place instead, mount it by its absolute path"
    for source in sorted(copied):
        if project.directory and is_within(source, [project.directory]):
            yield ImportDifference(text=f"{source} is copied, and no longer changes. {remedy}", needs_acceptance=False)

    for file, terms in project.host_references.items():
        if outdated := sorted(copied.intersection(terms)):
            yield ImportDifference(text=f"{file} mentions {outdated[0]}, which no longer changes. {remedy}")
        elif names := [container.name for container in project.containers if container.name in terms]:
            yield ImportDifference(text=f"{file} mentions container {names[0]}, which no longer runs: use `shoal exec`")
        else:
            text = f"{file} mentions {terms[0]}: update it if it runs `docker compose` or reads the project's data"
            yield ImportDifference(text=text, needs_acceptance=False)


def _describe_placeholder(name: str) -> ImportDifference:
    return ImportDifference(
        text=f"container {name} is removed after the import, because it has no private network that could keep it from "
        "starting. Save any files outside its mounts with `docker cp` first"
    )
