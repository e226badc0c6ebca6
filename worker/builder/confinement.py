"""Restricts the builds of users with the deploy role, and all builds of previews, to what a task of their stack could do.

A confined build has its own part of the build cache, runs its commands on a network that isolates them from all containers, and never
makes the daemon fetch a URL. worker/builder/base_images.py checks the images that it reads.
"""

from __future__ import annotations

import msgspec

from common.auth.caller import DEPLOY
from common.errors import Forbidden
from common.model import NetworkSpec
from common.model.container import Resources
from common.model.network import BUILD_NETWORK_NAME
from common.previews import PREVIEW_CPU_SHARES
from common.text.image_reference import ImageReference
from worker.builder.base import BuildConfinement, BuildRequest
from worker.network.model.options import ICC

ISOLATED_NETWORK = NetworkSpec(name=BUILD_NETWORK_NAME, driver="bridge", scope="local", options={ICC: "false"})
MAX_PROCESSES = 4096  # per RUN command
# These can only lower what a command gets. Every other resource setting is rejected, including any that is added later.
_ALLOWED_RESOURCES = ("memory", "memory_swap", "cpu_period", "cpu_quota", "cpuset_cpus", "cpuset_mems")


def forbidden_in_build(action: str, alternative: str) -> Forbidden:
    return Forbidden(f"role {DEPLOY} is not allowed to {action} in a build: {alternative}")


def foreign_image_error(preview: str, image: ImageReference) -> Forbidden:
    return Forbidden(
        f"preview {preview} is not allowed to use image {image.familiar_reference}, which belongs to another stack: "
        "build it as part of the preview"
    )


def confine_request(request: BuildRequest, confinement: BuildConfinement) -> BuildRequest:
    """Return the request with a process limit and a preview's CPU weight. Raises Forbidden for a setting that requires the admin role."""
    confine_network(request.network)
    defaults = Resources()
    for name in Resources.__struct_fields__:
        if name not in _ALLOWED_RESOURCES and getattr(request.resources, name) != getattr(defaults, name):
            raise forbidden_in_build(f"set {name.replace('_', ' ')}", "omit this option")

    shares = PREVIEW_CPU_SHARES if confinement.preview_id else defaults.cpu_shares
    resources = msgspec.structs.replace(request.resources, pids_limit=MAX_PROCESSES, cpu_shares=shares)
    return msgspec.structs.replace(request, resources=resources)


def confine_network(mode: str) -> str:
    """Return the network for a RUN command that requests `mode`. Raises Forbidden."""
    if mode not in ("default", "none"):
        raise forbidden_in_build(f"use network {mode}", "use the network default or none")
    return ISOLATED_NETWORK.name if mode == "default" else mode
