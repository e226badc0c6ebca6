"""Translates a deployment's compose project to service specs."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from common.api.parse import convert_json_object
from common.compose.project import TranslatedProject, translate_project
from common.compose.spelling import with_legacy_key_names
from common.model import Deployment, ServiceSpec
from manager.stacks.service_files import FileUse, FileVersion


class MountedFile(NamedTuple):
    """Holds the version of a secret or config that one service gets. `request` creates it, and is None if it is external."""

    use: FileUse
    version: FileVersion
    request: dict[str, Any] | None


class PreparedDeployment(NamedTuple):
    """A deployment and its translated project. Translation is most of the work and needs no view, so it can run in a thread.

    `spared` lists services of the stack that are retained although the project does not include them.
    `mounted_files` take precedence over the project's secrets and configs.
    """

    name: str
    deployment: Deployment
    translated: TranslatedProject
    services: dict[str, ServiceSpec]
    spared: Collection[str] = ()
    mounted_files: Sequence[MountedFile] = ()


def prepare_deployment(name: str, deployment: Deployment) -> PreparedDeployment:
    """Translate a deployment. Raises InvalidArgument if a service spec cannot be parsed."""
    deployment = replace(deployment, project=with_legacy_key_names(deployment.project))
    project = translate_project(name, deployment.project)
    return PreparedDeployment(
        name, deployment, project, {key: convert_json_object(s, ServiceSpec) for key, s in project.services.items()}
    )
