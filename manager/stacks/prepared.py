"""A deployment with what its project translates to."""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from common.compose.project import TranslatedProject, translate_project
from common.model import Deployment, ServiceSpec
from common.parse import parse_object


class PreparedDeployment(NamedTuple):
    """A deployment with what its project translates to. That is most of the work, and needs no view: it can be done in a thread.

    `spared`: services of the stack that stay, though the project does not name them.
    """

    name: str
    deployment: Deployment
    found: TranslatedProject
    services: dict[str, ServiceSpec]
    spared: Collection[str] = ()


def prepare_deployment(name: str, deployment: Deployment) -> PreparedDeployment:
    """Raises InvalidArgument for what cannot be kept."""
    found = translate_project(name, deployment.project)
    return PreparedDeployment(
        name, deployment, found, {key: parse_object(s, ServiceSpec) for key, s in found.services.items()}
    )
