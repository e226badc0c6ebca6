"""Compares the dependencies that a one-off command leaves as they are with the compose file."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from cli.api.errors import CliError
from cli.compose.find import ComposeProject
from cli.names.services import Service
from cli.stack.build.plan import ImagePlan
from cli.stack.checkout.shared_images import normalize_image_name
from cli.stack.deployed.deployed_images import Image
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.pipeline import Deploy

if TYPE_CHECKING:
    from common.responses.plans import Step

_STATE_FIELDS = ("state", "update")  # a deploy would start the service, or resume its update


def describe_outdated_dependencies(
    node: DeployTargetNode, project: ComposeProject, kept: Mapping[str, Service], built: Mapping[str, Image]
) -> list[str]:
    """Return a warning for each of the `kept` services that `shoal up` would change. It names settings, but no values."""
    pins = {key: _pin_running_image(project, key, service) for key, service in kept.items()}
    deploy = Deploy(node, project._replace(only=[*kept]), ImagePlan({**pins, **built}))
    try:
        steps = deploy.predict_plan()["Steps"]
    except CliError:  # the command does not need these definitions
        return [f"{', '.join(kept)} could not be compared with your file: run `shoal plan` to see why"]

    changes = {step["Name"]: _list_changed_settings(step) for step in steps if step["Kind"] == "service"}
    return [
        f"dependency {key} differs from your file in {', '.join(settings)}, and is not updated: run `shoal up {key}` for that"
        for key, service in kept.items()
        if (settings := changes.get(service["Spec"]["Name"]))
    ]


def _pin_running_image(project: ComposeProject, key: str, service: Service) -> Image:
    """Return the file's image with a pin, which saves the lookup. A tag that has moved is no difference from the file."""
    image = str(project.compose["services"][key].get("image") or "")
    running, _, digest = service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"].partition("@")
    return image, digest if normalize_image_name(running) == normalize_image_name(image) else ""


def _list_changed_settings(step: Step) -> list[str]:
    fields = step.get("Shown") or step.get("Fields") or []
    return [field.get("DisplayName") or field["Name"] for field in fields if field["Name"] not in _STATE_FIELDS]
