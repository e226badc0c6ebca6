"""Looks up what the cluster knows about a stack's images: which ones are deployed, where they run, and which ones the nodes have."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, NamedTuple
from urllib.parse import urlencode

import msgspec

from common.compose.names import STACK_LABEL
from common.compose.service_names import cluster_service_name
from common.errors import NotFound, ShoalError
from common.model import EPOCH
from common.model.shared import Platform as PlacementPlatform
from common.net.tunnel_api import LOCATE_PATH, NodeLocation
from common.text.image_reference import ImageReference, parse_reference
from worker.api.images.image_presence import IMAGE_PRESENCE_PATH, has_image
from worker.api.tunnel.pool import NodeTunnelPool
from worker.images.distribution.platforms import Platform, parse_platform, platform_of
from worker.images.store import LocalImageStore
from worker.membership.manager_api import LocalManagerClient

PRESENCE_TIMEOUT = 3.0  # seconds per node


class DeployedImage(NamedTuple):
    """Holds the image in the spec of an existing service, and the platforms to which the service is limited."""

    service_id: str
    reference: ImageReference
    platforms: list[PlacementPlatform]
    mounted_images: list[str]

    def has_name(self, reference: ImageReference) -> bool:
        """Return whether a deploy of `reference` produced this image, with or without pinning it."""
        return reference in (self.reference, self.reference._replace(digest=""))


@dataclass(eq=False)
class ClusterImageLookup:
    """Answers the queries of one deploy request, with the permissions of its caller."""

    stack: str
    images: LocalImageStore
    manager: LocalManagerClient
    pool: NodeTunnelPool

    def __post_init__(self) -> None:
        self._lock = asyncio.Lock()
        self._services: Mapping[str, dict[str, Any]] | None = None  # by name

    async def is_stack_deployed(self) -> bool:
        return bool(await self._list_services())

    async def _list_services(self) -> Mapping[str, dict[str, Any]]:
        async with self._lock:
            if self._services is None:
                filters = json.dumps({"label": [f"{STACK_LABEL}={self.stack}"]})
                listed = await self.manager.get("/services", [], filters=filters)
                self._services = {service["Spec"]["Name"]: service for service in listed}
        return self._services

    async def find_deployed_image(self, key: str) -> DeployedImage | None:
        """Return the image of the service with this compose key, or None if the service does not exist."""
        service = (await self._list_services()).get(cluster_service_name(self.stack, key))
        if service is None:
            return None

        template = service["Spec"]["TaskTemplate"]
        platforms = (template.get("Placement") or {}).get("Platforms") or []
        container = template["ContainerSpec"]
        return DeployedImage(
            service["ID"],
            parse_reference(container["Image"]).with_default_tag(),
            msgspec.convert(platforms, list[PlacementPlatform]),
            [mount.get("Source", "") for mount in container.get("Mounts") or () if mount.get("Type") == "image"],
        )

    async def find_task_platforms(self, service_id: str) -> set[Platform]:
        """Return the platforms of the nodes that run the service's tasks."""
        filters = json.dumps({"service": [service_id], "desired-state": ["running"]})
        node_ids = {task.get("NodeID") for task in await self.manager.get("/tasks", [], filters=filters)}
        nodes = await self.manager.get("/nodes", [])
        reported = (node["Description"]["Platform"] for node in nodes if node["ID"] in node_ids)
        return {parse_platform(f"{platform['OS']}/{platform['Architecture']}") for platform in reported}

    def find_local_platform(self, reference: ImageReference) -> Platform | None:
        """Return the platform of this node's copy of the image, if it has one."""
        try:
            return platform_of(self.images.find(str(reference)).config)
        except NotFound:
            return None

    def find_local_volumes(self, reference: ImageReference) -> list[str] | None:
        """Return the VOLUME paths of this node's copy of the image, if it has one."""
        try:
            return sorted(self.images.find(str(reference)).config.config.volumes or ())
        except NotFound:
            return None

    def has_unpublished_image(self, tag: ImageReference) -> bool:
        """Return whether this node's `tag` names an image that was neither pulled from its repository nor pushed to it."""
        return self.images.components.catalog.is_unpublished_tag(tag)

    def find_pull_time(self, tag: ImageReference, digest: str) -> datetime:
        """Return when a user last pulled `tag` to this node and got `digest`, or EPOCH. Pulls of tasks do not count."""
        catalog = self.images.components.catalog
        try:
            tagged = catalog.find(str(tag))
            pulled = catalog.find(str(tag._replace(tag="", digest=digest)))
        except NotFound:
            return EPOCH
        if tagged.id != pulled.id:
            return EPOCH
        return tagged.record.pulled_at or EPOCH

    async def may_any_node_have(self, name: str) -> bool:
        """Return False if every node that is up lacks the image. A node that does not respond, or is too old to, may have it."""
        if has_image(self.images, name):
            return True
        located = msgspec.json.decode(await self.manager.call("GET", LOCATE_PATH), type=list[NodeLocation])
        nodes = [node for node in located if node.address]
        target = f"{IMAGE_PRESENCE_PATH}?{urlencode({'name': name})}"
        results = await self.pool.get_json_from_nodes(nodes, target, PRESENCE_TIMEOUT)
        return any(isinstance(result, ShoalError) or result["Present"] for _, result in results)
