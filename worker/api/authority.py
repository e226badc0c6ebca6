"""`GET /shoal/v1/web/authority`: the certificate of this node's authority for web addresses that end in localhost or internal, as PEM."""

from __future__ import annotations

from aiohttp import web

from worker.node.node import Engine


def routes(engine: Engine) -> list[web.RouteDef]:
    async def authority(_: web.Request) -> web.Response:
        return web.Response(text=engine.networks.web.authority.certificate, content_type="application/x-pem-file")

    return [web.get("/shoal/v1/web/authority", authority, allow_head=False)]
