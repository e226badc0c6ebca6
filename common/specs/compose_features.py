"""Recognizes the settings that a node interprets as Docker Compose does, and that nodes of earlier releases reject."""

from __future__ import annotations

import re
from collections.abc import Iterator

from common.model import ContainerSpec, TaskSpec
from common.model.feature_gates import DOCKER_SOCKET, LITERAL_BRACES
from common.specs.docker_socket import is_docker_socket_mount

TEMPLATE_ACTION = re.compile(r"\{\{(?!\{)(?:(?!\{\{|\}\}).)*\}\}", re.DOTALL)
SWARM_FIELD = re.compile(r"(?<![\w.)])\.(?:Service|Node|Task)\.")


def required_compose_features(spec: TaskSpec) -> set[str]:
    """Return the features that a node needs, besides `required_features`, if `spec` belongs to a compose project."""
    container = spec.container_spec or ContainerSpec()
    features = set()
    if any(map(is_docker_socket_mount, container.mounts)):
        features.add(DOCKER_SOCKET)
    if any(map(_has_literal_braces, _templated_texts(container))):
        features.add(LITERAL_BRACES)
    return features


def _has_literal_braces(text: str) -> bool:
    return any(not SWARM_FIELD.search(action) for action in TEMPLATE_ACTION.findall(text))


def _templated_texts(container: ContainerSpec) -> Iterator[str]:
    yield container.hostname
    yield from container.env
    for mount in container.mounts:
        yield mount.source
        yield mount.target
