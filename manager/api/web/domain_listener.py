"""Streams the dashboard's domain and its key to the local daemon, which ends the visitors' TLS connections."""

from __future__ import annotations

from collections.abc import AsyncGenerator

import msgspec
from aiohttp import web

from common.api import http
from common.auth.caller import FORWARDED_HEADER
from common.errors import Forbidden
from common.model import Cluster, Node, WebCertificate
from common.protocol.domain_listener import DOMAIN_LISTENER_PATH, DomainListenerConfig
from manager.api.base import Endpoints
from manager.state.web.dashboard_domain import find_dashboard_certificate, get_dashboard_domain
from manager.state.web.web_certificates import get_web_config


class DomainListenerApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(DOMAIN_LISTENER_PATH, self.watch)]

    async def watch(self, request: web.Request) -> web.StreamResponse:
        if FORWARDED_HEADER in request.headers:
            raise Forbidden("the key of the dashboard's domain is available only to a manager's own daemon")
        await self._context.store.barrier()  # a restarted manager may still have a domain that was disabled since
        return await http.stream_response(request, self._stream_config(), "application/x-ndjson")

    async def _stream_config(self) -> AsyncGenerator[bytes, None]:
        """Yield a JSON line now and after each change."""
        events = self._context.store.watch()
        config = self._read_config()
        yield msgspec.json.encode(config) + b"\n"
        async for event in events:
            if not any(self._affects_config(change.object) for change in event.changes):
                continue
            current = self._read_config()
            if current != config:
                config = current
                yield msgspec.json.encode(config) + b"\n"

    def _affects_config(self, changed: object) -> bool:
        if isinstance(changed, Node):
            return changed.id == self._context.node_id
        return isinstance(changed, Cluster | WebCertificate)

    def _read_config(self) -> DomainListenerConfig:
        view = self._context.view
        domain = get_dashboard_domain(view)
        node = view.get(Node, self._context.node_id)
        if domain is None or node is None or node.spec.role != "manager":
            return DomainListenerConfig()

        key_and_chain = ""
        certificate = find_dashboard_certificate(view)
        if certificate is not None and certificate.chain:
            key = self._context.vault.unseal(certificate.id, certificate.sealed_dashboard_key).decode()
            key_and_chain = f"{key}\n{certificate.chain}"
        return DomainListenerConfig(domain=domain, key_and_chain=key_and_chain, trusted=get_web_config(view).trusted)
