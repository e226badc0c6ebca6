"""Builds the description of this node that is reported to the managers."""

from __future__ import annotations

import os
from functools import cache

from common.model import NodeDescription
from common.model.node import EngineDescription, NodeResources, Plugin
from common.model.node_features import FEATURES_FOR_0_8_MANAGERS
from common.model.shared import Platform
from common.net.local_addresses import routed_host_subnets
from common.settings import DaemonSettings
from common.specs.node_resources import parse_node_resources
from common.version import NODE_VERSION
from worker.host import host
from worker.host.cdi import discover_cdi_devices
from worker.host.docker_roots import find_docker_roots
from worker.host.server_detection import is_server
from worker.runtime.oci import available_runtimes

_PLUGINS = {
    "Log": ("json-file", "local", "none"),
    "Network": ("bridge", "host", "null", "overlay"),
    "Volume": ("local",),
}


def describe_local_node(settings: DaemonSettings) -> NodeDescription:
    labels = dict(label.partition("=")[::2] for label in settings.labels)
    plugins = [Plugin(type=kind, name=name) for kind, names in _PLUGINS.items() for name in names]
    return NodeDescription(
        hostname=host.hostname(),
        platform=Platform(architecture=host.architecture(), os="linux"),
        resources=NodeResources(
            nano_cpus=(os.cpu_count() or 1) * 1_000_000_000,
            memory_bytes=host.memory_bytes(),
            generic_resources=parse_node_resources(settings.node_generic_resources),
        ),
        devices=[*discover_cdi_devices(settings.cdi_spec_dirs).devices],
        runtimes=[*available_runtimes(settings)],
        subnets=routed_host_subnets(),
        engine=EngineDescription(engine_version=NODE_VERSION, labels=labels, plugins=plugins),
        # With another root, even the installed daemon has always served the automatic routes, on which clients may rely.
        is_server=not settings.dev and not settings.instance_suffix and is_server(),
        is_development=settings.dev,
        features=[*FEATURES_FOR_0_8_MANAGERS],
        exposes_all_containers=settings.managers_reach == "all",
        has_docker=not settings.instance_suffix and _has_docker(),
    )


@cache
def _has_docker() -> bool:
    return bool(find_docker_roots())
