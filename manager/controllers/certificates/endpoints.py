"""Admin endpoints for the ACME settings and the proxy's trusted networks. Secrets are never returned."""

from __future__ import annotations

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
from common.model.feature_gates import WEB
from common.web.service_routes import covers_hostname
from manager.api.context import Endpoints
from manager.api.web import PATH
from manager.controllers.certificates.persistence import BINDING_KEY_SEAL_ID, DNS_SETTINGS_SEAL_ID, get_web_config
from manager.state.traefik_labels import traefik_setting_updates
from manager.state.vault import Vault
from manager.store.base import Change, Put, View
from manager.validation.version_skew import check_managers_support

LABEL_FORMATS = ("", "traefik")


class WebSettingsRequest(Spec, frozen=True, kw_only=True):
    """A request to update the web settings. Fields that are None are left unchanged.

    `binding_key` is in base64url, as issued by the CA. `dns_settings` configures the provider `dns`.
    """

    directory: str | None = None
    roots: str | None = None
    email: str | None = None
    profile: str | None = None
    binding: str | None = None
    binding_key: str = ""
    dns: str | None = None
    dns_settings: dict[str, str] = {}
    trusted: list[str] | None = None
    proxy_protocol: bool | None = None
    labels: str | None = None


class WebSettingsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(f"{PATH}/settings", self.show),
            web.post(f"{PATH}/settings", self.update),
            web.post(f"{PATH}/renew", self.renew),
        ]

    async def show(self, _: web.Request) -> web.Response:
        known = get_web_config(self._context.store.view())
        return http.json_response(
            {
                "Directory": known.directory_url,
                "Email": known.email,
                "Profile": known.profile,
                "Binding": known.binding,
                "DNS": known.dns,
                "Trusted": known.trusted,
                "ProxyProtocol": known.proxy_protocol,
                "Labels": "traefik" if known.traefik else "",
                "Account": known.account,
            }
        )

    async def update(self, request: web.Request) -> web.Response:
        wish = await http.read_json(request, WebSettingsRequest)
        _check_settings(wish)

        def build(view: View) -> tuple[Sequence[Change], None]:
            check_managers_support(view, WEB, "web addresses")
            changed = [
                Put(replace(cluster, web=_apply_settings(cluster.web, wish, self._context.vault)))
                for cluster in view.all(Cluster)
            ]
            services = () if wish.labels is None else traefik_setting_updates(view, count=wish.labels == "traefik")
            return [*changed, *services], None

        return await self._commit_and_respond(build)

    async def renew(self, request: web.Request) -> web.Response:
        """Schedule the certificate that covers a hostname for immediate renewal."""
        name = request.query.get("name", "").strip().lower()

        def build(view: View) -> tuple[Sequence[Change], None]:
            found = [one for one in view.all(WebCertificate) if covers_hostname(one.spec.names, name)]
            if not found:
                raise NotFound(
                    f"there is no certificate for {name} from an authority: `shoal web ls` lists all addresses"
                )
            return [Put(replace(one, next_try=EPOCH, renew_at=EPOCH)) for one in found], None

        return await self._commit_and_respond(build)


def _apply_settings(config: WebConfig, wish: WebSettingsRequest, vault: Vault) -> WebConfig:
    """Apply the request to `config`. Changing the CA or the external account binding discards the ACME account."""
    plain: dict[str, Any] = {
        name: value
        for name in ("directory", "roots", "email", "profile", "binding", "dns", "trusted", "proxy_protocol")
        if (value := getattr(wish, name)) is not None
    }
    if wish.binding is not None:
        plain["sealed_binding_key"] = (
            vault.seal(BINDING_KEY_SEAL_ID, wish.binding_key.encode()) if wish.binding else b""
        )
    if wish.dns is not None:
        plain["sealed_dns"] = (
            vault.seal(DNS_SETTINGS_SEAL_ID, msgspec.json.encode(wish.dns_settings)) if wish.dns else b""
        )
    if wish.labels is not None:
        plain["traefik"] = wish.labels == "traefik"
    changed = replace(config, **plain)
    if (changed.directory, changed.binding) != (config.directory, config.binding):
        changed = replace(changed, account="", sealed_account_key=b"", thumbprint="")
    return changed


def _check_settings(wish: WebSettingsRequest) -> None:
    """Raise InvalidArgument if the requested settings are invalid."""
    if wish.directory and not wish.directory.startswith("https://"):
        raise InvalidArgument(
            f"invalid authority {wish.directory!r}: the address of its directory begins with https://"
        )
    if wish.roots:
        from cryptography import x509  # imported lazily to save memory

        try:
            x509.load_pem_x509_certificates(wish.roots.encode())
        except ValueError:
            raise InvalidArgument(
                "invalid roots of the authority: a PEM text with BEGIN CERTIFICATE is needed"
            ) from None
    if wish.binding and not wish.binding_key:
        raise InvalidArgument(f"account {wish.binding} needs its key, as the authority gave it")
    if wish.dns and not wish.dns.startswith("/") and wish.dns not in (known := _dns_providers()):
        raise InvalidArgument(
            f"unknown DNS provider {wish.dns!r}: use the path of a program, or one of {', '.join(known)}"
        )
    for network in wish.trusted or ():
        try:
            ip_network(network)
        except ValueError as error:
            raise InvalidArgument(f"invalid network {network!r}: {error}") from None
    if wish.labels not in (None, *LABEL_FORMATS):
        raise InvalidArgument(f"unknown labels {wish.labels!r}: traefik is known")


def _dns_providers() -> list[str]:
    from manager.controllers.certificates.dns01 import dns_provider_names

    return dns_provider_names()
