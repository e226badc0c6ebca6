"""Admin endpoints for the ACME settings and the proxy's settings. Secrets are never returned."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from ipaddress import ip_network
from typing import Any

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import InvalidArgument, NotFound
from common.model import EPOCH, Cluster, WebCertificate, WebConfig
from common.model.base import Spec
from common.responses.web import WebSettingsJson
from common.web.forwarded import parse_trusted_headers
from common.web.service_routes import covers_hostname
from manager.api.base import Endpoints
from manager.api.web.traefik_setting import traefik_setting_updates
from manager.api.web.web import PATH
from manager.controllers.certificates.desired import apply_settings_change
from manager.controllers.certificates.persistence import BINDING_KEY_SEAL_ID, DNS_SETTINGS_SEAL_ID
from manager.state.cluster_version import check_cluster_version
from manager.state.vault import Vault
from manager.state.web.web_certificates import get_web_config, names_in_use
from manager.store.base import Change, PutObject, StoreView
from manager.validation.health_port import check_health_port

LABEL_FORMATS = ("", "traefik")
_EMAIL_ADDRESS = re.compile(r"[^\s@<>:?]+@[^\s@<>:?.]+(\.[^\s@<>:?.]+)*")  # a private CA may accept ops@localhost


class WebSettingsRequest(Spec, frozen=True, kw_only=True):
    """A request to update the web settings. Fields that are None are left unchanged.

    `binding_key` is in base64url, as issued by the CA. It applies to `binding`, or else to the current binding. `dns_settings` applies
    to the provider `dns`, or else to the current provider. Another provider never gets the stored ones.
    """

    directory: str | None = None
    roots: str | None = None
    email: str | None = None
    profile: str | None = None
    binding: str | None = None
    binding_key: str = ""
    dns: str | None = None
    dns_settings: dict[str, str] | None = None
    trusted: list[str] | None = None
    trusted_headers: list[str] | None = None
    proxy_protocol: bool | None = None
    health_port: int | None = None
    labels: str | None = None


class WebSettingsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(f"{PATH}/settings", self.show),
            web.post(f"{PATH}/settings", self.update),
            web.post(f"{PATH}/renew", self.renew_certificate),
        ]

    async def show(self, _: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/web/settings`: Returns the settings of `shoal web update`."""
        config = get_web_config(self._context.store.view())
        settings: WebSettingsJson = {
            "Directory": config.directory_url,
            "Email": config.email,
            "Profile": config.profile,
            "Binding": config.binding,
            "DNS": config.dns,
            "Trusted": config.trusted,
            "TrustedHeaders": config.trusted_headers,
            "ProxyProtocol": config.proxy_protocol,
            "HealthPort": config.health_port,
            "Labels": "traefik" if config.traefik else "",
            "Account": config.account,
        }
        return http.json_response(settings)

    async def update(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/web/settings`: Changes the settings of `shoal web update`. Omitted fields are unchanged."""
        body = await http.read_json(request, WebSettingsRequest)
        await asyncio.to_thread(_check_settings, body)  # it may import large libraries

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            (cluster,) = view.all(Cluster)
            if body.health_port and body.health_port != cluster.web.health_port:
                check_health_port(view, body.health_port)
            if body.trusted_headers:  # older workers keep all forwarding headers of a trusted proxy anyway
                check_cluster_version(view, "0.9.0", "Naming trusted headers", only_managers=True)
            cluster = replace(cluster, web=_apply_settings(cluster.web, body, self._context.vault))
            retries = apply_settings_change(view, get_web_config(view), cluster.web)
            return [PutObject(cluster), *retries, *traefik_setting_updates(view, cluster)], None

        return await self._commit_and_respond(build)

    async def renew_certificate(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/web/renew?name=NAME`: Schedules an immediate renewal of the hostname's ACME certificate, and
        responds without waiting for it.
        """
        name = request.query.get("name", "").strip().lower()

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            matches = [cert for cert in view.all(WebCertificate) if covers_hostname(names_in_use(view, cert), name)]
            if not matches:
                raise NotFound(f"no ACME certificate found for {name}: list routes with `shoal web ls`")
            due = (replace(cert, retry_at=EPOCH, renew_at=EPOCH, is_requested=True) for cert in matches)
            return [*map(PutObject, due)], None

        return await self._commit_and_respond(build)


def _apply_settings(config: WebConfig, request: WebSettingsRequest, vault: Vault) -> WebConfig:
    """Apply the request to `config`. Changing the CA or the external account binding discards the ACME account."""
    fields: dict[str, Any] = {
        name: value
        for name in ("directory", "roots", "email", "profile", "binding", "dns", "trusted", "proxy_protocol")
        if (value := getattr(request, name)) is not None
    }
    binding, dns = fields.get("binding", config.binding), fields.get("dns", config.dns)
    if request.email and request.email != config.email:  # a stored address may predate this check
        _check_contact(request.email)
    if request.binding_key and not binding:
        raise InvalidArgument("an external account binding key requires its key ID: pass --eab-key-id")
    if request.dns_settings and not dns:
        raise InvalidArgument("DNS settings require a DNS provider: pass --dns PROVIDER")
    if request.dns_settings:
        from manager.controllers.certificates.dns01 import validate_dns_settings  # imported lazily to save memory

        validate_dns_settings(dns, request.dns_settings)
    if request.binding is not None or request.binding_key:
        fields["sealed_binding_key"] = vault.seal(BINDING_KEY_SEAL_ID, request.binding_key.encode()) if binding else b""
    clears_dns_settings = request.dns is not None and request.dns_settings == {}
    if dns != config.dns or request.dns_settings or clears_dns_settings:
        fields["sealed_dns"] = (
            vault.seal(DNS_SETTINGS_SEAL_ID, msgspec.json.encode(request.dns_settings or {})) if dns else b""
        )
    changed = _apply_proxy_settings(replace(config, **fields), request)
    if (changed.directory_url, changed.binding) != (config.directory_url, config.binding):
        changed = replace(changed, account="", sealed_account_key=b"", thumbprint="")
    return changed


def _apply_proxy_settings(config: WebConfig, request: WebSettingsRequest) -> WebConfig:
    fields: dict[str, Any] = {}
    if request.trusted_headers is not None:
        fields["trusted_headers"] = parse_trusted_headers(request.trusted_headers)
    if request.health_port is not None:
        fields["health_port"] = request.health_port
        fields["opens_health_port"] = bool(request.health_port)
    if request.labels is not None:
        fields["traefik"] = request.labels == "traefik"
    return replace(config, **fields)


def _check_contact(email: str) -> None:
    if not all(_EMAIL_ADDRESS.fullmatch(address) for address in email.split(",")):
        raise InvalidArgument(
            f"invalid contact {email[:100]!r}: use an email address such as ops@example.com", field="Email"
        )


def _check_settings(request: WebSettingsRequest) -> None:
    if request.directory and not request.directory.startswith("https://"):
        raise InvalidArgument(f"invalid ACME directory {request.directory!r}: the URL must start with https://")
    if request.roots:
        from cryptography import x509  # imported lazily to save memory

        try:
            x509.load_pem_x509_certificates(request.roots.encode())
        except ValueError:
            raise InvalidArgument("invalid CA roots: expected PEM-encoded certificates") from None
    if request.binding and not request.binding_key:
        raise InvalidArgument(f"external account binding {request.binding} requires the key issued by the CA")
    if request.dns:
        from manager.controllers.certificates.dns01 import validate_dns_provider

        validate_dns_provider(request.dns)
    for network in request.trusted or ():
        try:
            ip_network(network)
        except ValueError as error:
            raise InvalidArgument(f"invalid network {network!r}: {error}") from None
    if request.labels not in (None, *LABEL_FORMATS):
        raise InvalidArgument(f"unknown label format {request.labels!r}: only traefik is supported")
