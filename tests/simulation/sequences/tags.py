"""Stands in for an outside registry whose tag moves, and for the daemon's lookups in it. The check and the upgrade are real."""

import json
import re
from unittest.mock import AsyncMock

from aiohttp import web

from common.model import EPOCH, PinnedImage
from common.protocol.tag_lookup_api import TagLookup, TagLookupResult
from manager.api.images import image_check
from manager.api.stacks.service_upgrade import ServiceUpgradeApi
from manager.context import Context
from manager.controllers.image_check import ImageCheckController
from manager.controllers.runner import ONLY_KEY
from tests.simulation.sequences.builder import OUTSIDE_REGISTRY

MOVING_REPOSITORY = f"{OUTSIDE_REGISTRY}/moving"
_DEPLOY_REQUEST = re.compile(rb"POST /shoal/v1/cluster/stacks/[^/? ]+[? ]")


class SimulatedTags:
    """All tags of MOVING_REPOSITORY move together. A digest has the tag, the release of the image and the number of its index."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self.release = 1
        self.index = 1

    def routes(self) -> list[web.RouteDef]:
        upgrades = ServiceUpgradeApi(self._context, self._look_up, AsyncMock())
        return [web.post(image_check.PATH, self._check), *upgrades.routes()]

    def resolve(self, name: str) -> str:
        return f"sha256:{name.rpartition(':')[2]:e>56}{self.release:04}{self.index:04}"

    def add_digests(self, request: bytes) -> bytes:
        """Resolve the tags in a request that deploys them, as the daemon does."""
        head, _, body = request.partition(b"\r\n\r\n")
        if not _DEPLOY_REQUEST.match(head) or MOVING_REPOSITORY.encode() not in body:
            return request

        deployment = json.loads(body)
        services = deployment["Project"]["services"]
        deployment["Images"] = {key: {"Digest": self.resolve(service["image"])} for key, service in services.items()}
        deployment["ResolvedTags"] = dict.fromkeys(services, EPOCH.isoformat())
        extended = json.dumps(deployment).encode()
        return head.replace(b"Length: %d" % len(body), b"Length: %d" % len(extended)) + b"\r\n\r\n" + extended

    async def _check(self, request: web.Request) -> web.Response:
        """Each check is that of a new leader."""
        response = await image_check.ImageCheckApi(self._context).configure(request)
        await ImageCheckController(self._context.store, self._context.vault, self._look_up).sync(ONLY_KEY)
        return response

    async def _look_up(self, lookup: TagLookup) -> TagLookupResult:
        if not lookup.name.startswith(MOVING_REPOSITORY):
            return TagLookupResult()
        digest = self.resolve(lookup.name)
        return TagLookupResult(image=PinnedImage(digest=digest), is_same_image=lookup.compares_with[:-4] == digest[:-4])
