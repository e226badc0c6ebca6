"""Finds the services that run an image which another service of the project builds."""

from __future__ import annotations

from cli.compose.find import ComposeProject
from common.errors import InvalidArgument
from common.text.image_reference import parse_reference


def built_image_name(project: ComposeProject, service: str) -> str:
    """Return the name that the compose file gives to the image of a service with `build`."""
    image = project.compose["services"][service].get("image") or f"{project.name}-{service}".lower()
    return str(image).partition("@")[0]


def find_image_building_services(project: ComposeProject) -> dict[str, str]:
    """Map each selected service without `build` to the service that builds its image, if there is one."""
    services = project.compose["services"]
    builders: dict[str, str] = {}
    for name, service in services.items():
        if build := service.get("build"):
            tags = (build.get("tags") or []) if isinstance(build, dict) else []
            for image in (built_image_name(project, name), *(tags if isinstance(tags, list) else [tags])):
                builders.setdefault(_normalize_image(image), name)
    return {
        name: builder
        for name in project.only or services
        if not services[name].get("build") and (builder := builders.get(_normalize_image(services[name].get("image"))))
    }


def _normalize_image(image: object) -> str:
    """Expand `app` to `docker.io/library/app:latest`. An invalid name is left for validation to report."""
    try:
        return str(parse_reference(str(image)).with_default_tag())
    except InvalidArgument:
        return str(image)
