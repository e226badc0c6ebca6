"""Serves this node's etcd certificates, so that `cluster create` and `cluster add` can give them to new managers."""

from __future__ import annotations

import asyncio

from aiohttp import web

from common.api import http
from common.identity.store_certificates import load_store_certificates, save_store_certificates
from common.net.store_api import STORE_CERTIFICATES_PATH, StoreCertificates
from common.settings import DaemonSettings


def routes(settings: DaemonSettings) -> list[web.RouteDef]:
    async def download(_: web.Request) -> web.Response:
        """Include the private key. Only admins can call this, and they have root-equivalent access to the node.

        `GET /shoal/v1/store-certificates`: Returns the `ca`, `cert` and `key` with which this node connects to etcd.
        """
        return http.json_response(await asyncio.to_thread(load_store_certificates, settings))

    async def install(request: web.Request) -> web.Response:
        """`POST /shoal/v1/store-certificates`: Replaces this node's `ca`, `cert` and `key` for etcd. It changes nothing if the
        daemon has the setting `store-ca`.
        """
        certificates = await http.read_json(request, StoreCertificates)
        if not settings.store_ca:
            await asyncio.to_thread(save_store_certificates, settings.root, certificates)
        return http.empty_response()

    return [web.get(STORE_CERTIFICATES_PATH, download), web.post(STORE_CERTIFICATES_PATH, install)]
