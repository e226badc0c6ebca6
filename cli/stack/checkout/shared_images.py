"""Finds the services that run or mount an image which another service of the project builds."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cli.compose.find import ComposeProject
from common.compose.images import is_image_mount, mounted_image_names
from common.errors import InvalidArgument
from common.text.image_reference import parse_reference


def built_image_name(project: ComposeProject, service: str) -> str:
    """Return the name that the compose file gives to the image of a service with `build`."""
    image = project.compose["services"][service].get("image") or f"{project.name}-{service}".lower()
    return str(image).partition("@")[0]


def find_builders_by_image(project: ComposeProject) -> dict[str, str]:
    """Map the normalized name of each image that the project builds to the first service that builds it."""
    builders: dict[str, str] = {}
    for name, service in project.compose["services"].items():
        if build := service.get("build"):
            tags = (build.get("tags") or []) if isinstance(build, dict) else []
            for image in (built_image_name(project, name), *(tags if isinstance(tags, list) else [tags])):
                builders.setdefault(normalize_image_name(image), name)
    return builders


def find_image_building_services(project: ComposeProject) -> dict[str, str]:
    """Map each selected service without `build` to the service that builds its image, if there is one."""
    services = project.compose["services"]
    builders = find_builders_by_image(project)
    return {
        name: builder
        for name in project.only or services
        if not services[name].get("build")
        and (builder := builders.get(normalize_image_name(services[name].get("image"))))
    }


def find_required_builders(project: ComposeProject) -> list[str]:
    """Return the services whose built images the selected services run or mount."""
    services = project.compose["services"]
    builders = find_builders_by_image(project)
    required = []
    for name in project.only or services:
        if services[name].get("build"):
            required.append(name)
        mounted = (normalize_image_name(source) for source in mounted_image_names(services[name]))
        required += (builders[image] for image in mounted if image in builders)
    return [*dict.fromkeys([*required, *find_image_building_services(project).values()])]


def with_built_image_mounts(
    project: ComposeProject, services: Mapping[str, dict[str, Any]], built: Mapping[str, tuple[str, str]]
) -> dict[str, dict[str, Any]]:
    """Return the services with each mount of an image that the project builds pointed to the built (image, digest)."""
    builders = find_builders_by_image(project)

    def resolve(volume: Any) -> Any:
        if not is_image_mount(volume):
            return volume
        builder = builders.get(normalize_image_name(volume.get("source")), "")
        if builder not in built:
            return volume
        image, digest = built[builder]
        return {**volume, "source": f"{image}@{digest}" if digest else image}

    return {
        name: {**service, "volumes": [*map(resolve, service["volumes"])]} if mounted_image_names(service) else service
        for name, service in services.items()
    }


def normalize_image_name(image: object) -> str:
    """Expand `app` to `docker.io/library/app:latest`. An invalid name is left for validation to report."""
    try:
        return str(parse_reference(str(image)).with_default_tag())
    except InvalidArgument:
        return str(image)
