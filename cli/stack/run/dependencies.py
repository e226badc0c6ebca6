"""Starts the dependencies of a one-off command. The managers hold the command back until they are ready."""

from __future__ import annotations

from cli.compose.find import ComposeProject
from cli.escape import echo, escape_control_chars
from cli.names.actions import request_start
from cli.names.services import Service
from cli.stack.build.existing_images import ChosenImages, MissingImagePlan
from cli.stack.build.plan import ImagePlan
from cli.stack.checkout.shared_images import find_required_builders, normalize_image_name
from cli.stack.checks.finding import Finding
from cli.stack.commit.plan import print_plan_notes
from cli.stack.confirm.confirmation import Confirmation
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.pipeline import Deploy
from cli.stack.run.outdated import describe_outdated_dependencies
from common.compose.names import STACK_LABEL
from common.compose.service_names import cluster_service_name


class Dependencies:
    """Deploys the selected services. On a remote cluster, a deployed one is only started, unless this checkout has built its image."""

    def __init__(
        self, node: DeployTargetNode, project: ComposeProject, images: MissingImagePlan, confirmation: Confirmation
    ) -> None:
        self._node = node
        self._project = project
        self._images = images
        self._confirmation = confirmation
        self._kept: dict[str, Service] = {}
        self._deploy: Deploy | None = None

    def check(self) -> list[Finding]:
        """Return the findings for the services that change whatever the pending builds produce."""
        self._select(ChosenImages({}, {}) if self._images.has_pending_builds else self._images.chosen)
        return [*self._deploy.check(), *self._deploy.fetch_stops()] if self._deploy else []

    def start(self) -> None:
        """Call it after the findings of `check` are confirmed. It runs the pending builds."""
        if self._images.has_pending_builds or self._confirmation.has_asked:
            self._select(self._images.chosen)
            if self._deploy:
                self._deploy.confirm()
        if self._deploy:
            print_plan_notes(self._deploy.build_and_commit())
        if self._kept:
            built = self._images.chosen.images
            for warning in describe_outdated_dependencies(self._node, self._project, self._kept, built):
                echo(f"WARNING: {escape_control_chars(warning)}", err=True)
            request_start(self._node.client, [*self._kept.values()])

    def _select(self, chosen: ChosenImages) -> None:
        project = self._project
        if self._node.is_remote_for(project.compose):
            self._kept = _find_kept_services(self._node, project, chosen)
        self._deploy = None
        if changed := [name for name in project.only if name not in self._kept]:
            images = ImagePlan(chosen.images or self._images.predict())
            self._deploy = Deploy(self._node, project._replace(only=changed), images, confirmation=self._confirmation)


def _find_kept_services(node: DeployTargetNode, project: ComposeProject, chosen: ChosenImages) -> dict[str, Service]:
    keys = {cluster_service_name(project.name, key): key for key in project.only}
    kept = {}
    for service in node.client.get("/services", filters={"label": [f"{STACK_LABEL}={project.name}"]}):
        key = keys.get(service["Spec"]["Name"])
        if key and _list_own_builds(project, key, chosen) <= _list_used_images(service):
            kept[key] = service
    return kept


def _list_own_builds(project: ComposeProject, key: str, chosen: ChosenImages) -> set[str]:
    """Return this checkout's builds that the service would run or mount. One that was rolled back is no longer in `images`."""
    builders = find_required_builders(project._replace(only=[key]))
    builds = (chosen.own[name] for name in builders if chosen.own.get(name) == chosen.images.get(name, ()))
    return {normalize_image_name(f"{image}@{digest}" if digest else image) for image, digest in builds}


def _list_used_images(service: Service) -> set[str]:
    container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
    mounted = (mount["Source"] for mount in container.get("Mounts") or () if mount.get("Type") == "image")
    return {normalize_image_name(image) for image in (container["Image"], *mounted)}
