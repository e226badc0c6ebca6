"""Runs the ACME flow: register an account, place an order and complete it. Each step is committed before the next starts."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import nullcontext
from datetime import datetime, timedelta

import msgspec
import structlog
from msgspec.structs import replace

from common.model import WebCertificate, WebConfig
from manager.controllers.certificates import acme_client, desired
from manager.controllers.certificates.account import AcmeAccount, AcmeError
from manager.controllers.certificates.dns01 import dns_challenge_publisher
from manager.controllers.certificates.persistence import (
    ACCOUNT_KEY_SEAL_ID,
    BINDING_KEY_SEAL_ID,
    DNS_SETTINGS_SEAL_ID,
    get_web_config,
    update_certificate,
    update_web_config,
)
from manager.state.vault import Vault
from manager.store.base import PutObject, Store

MIN_RENEWAL_ADVANCE = timedelta(days=1)
THUMBPRINT_PROPAGATION_DELAY = 3.0  # seconds for a new thumbprint to reach all nodes

log = structlog.get_logger()


class PendingAcmeOrder(msgspec.Struct, frozen=True):
    """A pending ACME order. `text` is the order as JSON, and `key` is the new certificate's private key."""

    names: list[str]
    text: str
    key: bytes


async def obtain_acme_certificate(store: Store, vault: Vault, certificate: WebCertificate, names: list[str]) -> None:
    """Obtain a certificate for `names` and store it. Raises AcmeError, or another ShoalError for failures local to this manager."""
    account = await _ensure_account(store, vault)
    config = get_web_config(store.view())
    order = _load_pending_order(vault, certificate, names)
    if order is None:
        key = acme_client.generate_pem_private_key()
        order = PendingAcmeOrder(
            names, await asyncio.to_thread(acme_client.create_acme_order, account, names, key, config.profile), key
        )
        sealed = vault.seal(certificate.id, msgspec.msgpack.encode(order))
        await update_certificate(store, certificate.id, lambda cert: [PutObject(replace(cert, order=sealed))])
    chain, renew_at = await asyncio.to_thread(_complete_order, account, order, _load_dns_settings(vault, config))
    sealed_key, validity = vault.seal(certificate.id, order.key), acme_client.validity_period(chain)
    result = (order.names, chain, sealed_key, validity, renew_at)
    await update_certificate(store, certificate.id, lambda cert: [PutObject(desired.record_issuance(cert, *result))])
    log.info("certificate issued", names=order.names, until=f"{validity[1]:%Y-%m-%d %H:%M} UTC")


async def apply_renewal_info(store: Store, vault: Vault, certificate: WebCertificate) -> None:
    """Move the renewal earlier if the CA asks for that (ARI), as it does before a revocation. Raises AcmeError."""
    config = get_web_config(store.view())
    if not config.account:
        return
    at = await asyncio.to_thread(acme_client.suggested_renewal_time, _load_account(vault, config), certificate.chain)
    # each response gives a different time within the same window
    if at is not None and at < certificate.renew_at - MIN_RENEWAL_ADVANCE:
        log.info(
            "renewing certificate early as suggested by the CA",
            names=certificate.spec.names,
            at=f"{at:%Y-%m-%d %H:%M} UTC",
        )
        await update_certificate(store, certificate.id, lambda cert: [PutObject(replace(cert, renew_at=at))])


def _load_pending_order(vault: Vault, certificate: WebCertificate, names: list[str]) -> PendingAcmeOrder | None:
    if not certificate.order:
        return None
    order = msgspec.msgpack.decode(vault.unseal(certificate.id, certificate.order), type=PendingAcmeOrder)
    return order if order.names == names else None


def _complete_order(
    account: AcmeAccount, order: PendingAcmeOrder, dns: tuple[str, Mapping[str, str]] | None
) -> tuple[str, datetime | None]:
    """Complete the order, and return the chain and the suggested renewal time. This blocks."""
    with dns_challenge_publisher(*dns) if dns else nullcontext() as publish:
        chain = acme_client.complete_acme_order(account, order.text, publish)
    try:
        return chain, acme_client.suggested_renewal_time(account, chain)
    except AcmeError:  # fall back to renewal based on the lifetime
        return chain, None


async def _ensure_account(store: Store, vault: Vault) -> AcmeAccount:
    """Return the cluster's ACME account, creating it on first use.

    The key is committed before registration, so that a retry finds the same account at the CA.
    """
    config = get_web_config(store.view())
    if not config.sealed_account_key:
        key = acme_client.generate_pem_private_key()
        fields = {
            "sealed_account_key": vault.seal(ACCOUNT_KEY_SEAL_ID, key),
            "thumbprint": acme_client.acme_key_thumbprint(key),
            "account": "",
        }
        config = await update_web_config(store, lambda web: web if web.sealed_account_key else replace(web, **fields))
        await asyncio.sleep(THUMBPRINT_PROPAGATION_DELAY)
    account = _load_account(vault, config)
    if account.url:
        return account
    binding_key = vault.unseal(BINDING_KEY_SEAL_ID, config.sealed_binding_key).decode() if config.binding else ""
    url = await asyncio.to_thread(acme_client.register_acme_account, account, config.email, config.binding, binding_key)

    def with_account_url(web: WebConfig) -> WebConfig:
        return replace(web, account=url) if web.sealed_account_key == config.sealed_account_key else web

    await update_web_config(store, with_account_url)
    return replace(account, url=url)


def _load_account(vault: Vault, config: WebConfig) -> AcmeAccount:
    return AcmeAccount(
        config.directory_url, vault.unseal(ACCOUNT_KEY_SEAL_ID, config.sealed_account_key), config.account, config.roots
    )


def _load_dns_settings(vault: Vault, config: WebConfig) -> tuple[str, Mapping[str, str]] | None:
    if not config.dns:
        return None
    return config.dns, msgspec.json.decode(vault.unseal(DNS_SETTINGS_SEAL_ID, config.sealed_dns), type=dict[str, str])
