"""Reports whether this node has an image, so that a manager node can reject a deploy whose image exists nowhere."""

from __future__ import annotations

from aiohttp import web

from common.api import http
from common.errors import NotFound
from worker.images.store import LocalImageStore

IMAGE_PRESENCE_PATH = "/shoal/v1/image-presence"


def routes(images: LocalImageStore) -> list[web.RouteDef]:
    async def get_presence(request: web.Request) -> web.Response:
        return http.json_response({"Present": has_image(images, request.query.get("name", ""))})

    return [web.get(IMAGE_PRESENCE_PATH, get_presence)]


def has_image(images: LocalImageStore, name: str) -> bool:
    """Return whether a task could start from this name or ID without a pull. Raises InvalidArgument."""
    try:
        images.find(name)
    except NotFound:
        return False
    return True
