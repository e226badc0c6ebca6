"""Declares how a deploy gets its images. Commands differ in what they build, and decide that before they ask."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from cli.stack.deployed.deployed_images import Image

if TYPE_CHECKING:
    from common.projectfiles.unfetched import UnfetchedFiles
    from common.responses.plans import Plan


class ProjectImages(NamedTuple):
    """Holds the images of the services that run a built one, and the `BuildInputs` and `BuildFiles` of the deployment."""

    built: Mapping[str, Image]
    build_inputs: Mapping[str, str] = {}
    build_files: Mapping[str, str] = {}


class ImagePlan:
    """Builds nothing, and deploys the given images. The methods of its subclasses raise CliError."""

    def __init__(self, images: Mapping[str, Image] | None = None) -> None:
        self._images = images or {}

    @property
    def has_pending_builds(self) -> bool:
        return False

    def find_unfetched(self) -> Mapping[str, UnfetchedFiles]:
        """Return the files that the new images would lack, by service."""
        return {}

    def predict(self) -> Mapping[str, Image]:
        """Return the images for a dry run, without building."""
        return self._images

    def predict_platforms(self) -> Mapping[str, str]:
        """Return the platforms that a dry run cannot infer for unbuilt images, by service."""
        return {}

    def annotate(self, plan: Plan) -> Plan:
        """Show in the plan of a dry run what `predict` could not know."""
        return plan

    def build(self) -> ProjectImages:
        return ProjectImages(self._images)
