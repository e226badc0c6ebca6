"""Serves `GET /shoal/v1/web/authority`, the PEM certificate of this node's CA for hostnames that end in localhost or internal."""

from __future__ import annotations

from aiohttp import web

from worker.proxy.proxy import WebProxy


def routes(proxy: WebProxy) -> list[web.RouteDef]:
    async def get_ca_certificate(_: web.Request) -> web.Response:
        return web.Response(text=proxy.loader.local_ca.certificate, content_type="application/x-pem-file")

    return [web.get("/shoal/v1/web/authority", get_ca_certificate, allow_head=False)]
