"""Runs the ACME flow: register an account, place an order and complete it. Each step is committed before the next starts."""

from __future__ import annotations

import asyncio
from datetime import datetime, timedelta

import msgspec
import structlog
from msgspec.structs import replace

from common.model import WebCertificate, WebConfig
from manager.controllers.certificates import acme_client, desired, dns_wait
from manager.controllers.certificates.account import AcmeAccount, AcmeError, AcmeUnreachableError, call_blocking
from manager.controllers.certificates.dns_records import ChallengeRecords
from manager.controllers.certificates.persistence import (
    ACCOUNT_KEY_SEAL_ID,
    BINDING_KEY_SEAL_ID,
    update_certificate,
    update_web_config,
)
from manager.state.vault import Vault
from manager.state.web.web_certificates import get_web_config, is_from_previous_ca
from manager.store.base import PutObject, Store

MIN_RENEWAL_ADVANCE = timedelta(days=1)
THUMBPRINT_PROPAGATION_DELAY = 3.0  # seconds for a new thumbprint to reach all nodes
# A CA that was reset reports an unknown account URL, or a signature of another key, as malformed.
_ACCOUNT_PROBLEM_TYPES = ("accountDoesNotExist", "unauthorized", "malformed")

log = structlog.get_logger()


class PendingAcmeOrder(msgspec.Struct, frozen=True):
    """A pending ACME order. `text` is the order as JSON, `key` is the new certificate's private key, and `account` is a URL."""

    names: list[str]
    text: str
    key: bytes
    account: str = ""


async def obtain_acme_certificate(store: Store, vault: Vault, certificate: WebCertificate) -> float | None:
    """Place or resume the certificate's order, and store the result.

    While the order waits for DNS records, return the seconds after which to call this again. Raises AcmeError, or another ShoalError
    for failures local to this manager.
    """
    order = _load_pending_order(vault, get_web_config(store.view()), certificate)
    if order is None and certificate.order:
        await update_certificate(store, certificate.id, lambda cert: [PutObject(replace(cert, order=b""))])
        return 0.0  # its records are removed before the next order
    if order is None:
        account, order = await _place_order(store, vault, certificate)
    else:
        account = _load_account(vault, get_web_config(store.view()))

    records = ChallengeRecords(store, vault, certificate.id)
    if not certificate.listing:  # the DNS provider does not have the customers' zones
        await records.publish(certificate, acme_client.list_dns_challenges(account, order.text))
    await records.check_visibility()

    view = store.view()
    current = view.get(WebCertificate, certificate.id)
    if current is None or not current.order:
        return 0.0  # the settings have changed
    plan = dns_wait.plan_challenges(current, view.now, records.explicit_wait)
    if not plan.waiting:
        await _complete_order(store, vault, certificate, account, order, plan)
        return None

    if desired.delays_other_hostnames(current, plan, view.now):
        await update_certificate(store, certificate.id, lambda cert: desired.isolate_slow_names(cert, plan, vault))
    return plan.delay.total_seconds()


async def remove_challenge_records(store: Store, vault: Vault, certificate: WebCertificate) -> None:
    await ChallengeRecords(store, vault, certificate.id).remove_due(certificate)


async def _place_order(store: Store, vault: Vault, certificate: WebCertificate) -> tuple[AcmeAccount, PendingAcmeOrder]:
    """Place and commit an order. If the CA rejects the stored account, register again."""
    account = await ensure_account(store, vault)
    names = certificate.spec.names
    key = acme_client.generate_pem_private_key()
    replaced_chain = "" if is_from_previous_ca(store.view(), certificate) else certificate.chain
    request = (names, key, get_web_config(store.view()).profile, replaced_chain)
    try:
        text = await call_blocking(acme_client.create_acme_order, account, *request)
    except AcmeError as rejection:
        if rejection.problem_type not in _ACCOUNT_PROBLEM_TYPES:
            raise
        account = await _replace_rejected_account(store, vault, account, rejection)
        text = await call_blocking(acme_client.create_acme_order, account, *request)

    order = PendingAcmeOrder(names, text, key, account.url)
    sealed = vault.seal(certificate.id, msgspec.msgpack.encode(order))
    await update_certificate(store, certificate.id, lambda cert: [PutObject(replace(cert, order=sealed))])
    return account, order


async def _complete_order(
    store: Store,
    vault: Vault,
    certificate: WebCertificate,
    account: AcmeAccount,
    order: PendingAcmeOrder,
    plan: dns_wait.ChallengePlan,
) -> None:
    chain = await call_blocking(acme_client.complete_acme_order, account, order.text, plan.dns, plan.http)
    validity = acme_client.validity_period(chain)
    renew_at = await _find_renewal_time(account, chain)

    result = (account.directory, chain, vault.seal(certificate.id, order.key), validity, renew_at)

    def store_result(current: WebCertificate) -> list[PutObject]:
        issued = desired.record_issuance(current, *result)
        return [PutObject(desired.separate_dashboard_key(issued, vault))]

    await update_certificate(store, certificate.id, store_result)
    log.info("certificate issued", names=order.names, until=f"{validity[1]:%Y-%m-%d %H:%M} UTC")


async def _find_renewal_time(account: AcmeAccount, chain: str) -> datetime | None:
    try:
        return await call_blocking(acme_client.suggested_renewal_time, account, chain)
    except AcmeError:  # fall back to renewal based on the lifetime
        return None


async def apply_renewal_info(store: Store, vault: Vault, certificate: WebCertificate) -> None:
    """Move the renewal earlier if the CA requests it (ARI), as it does before a revocation. Raises AcmeError."""
    config = get_web_config(store.view())
    if not config.account:
        return
    at = await call_blocking(acme_client.suggested_renewal_time, _load_account(vault, config), certificate.chain)
    # each response gives a different time within the same window
    if at is not None and at < certificate.renew_at - MIN_RENEWAL_ADVANCE:
        log.info(
            "renewing certificate early as suggested by the CA",
            names=certificate.spec.names,
            at=f"{at:%Y-%m-%d %H:%M} UTC",
        )
        await update_certificate(store, certificate.id, lambda cert: [PutObject(replace(cert, renew_at=at))])


def _load_pending_order(vault: Vault, config: WebConfig, certificate: WebCertificate) -> PendingAcmeOrder | None:
    if not certificate.order or not config.account:
        return None
    order = msgspec.msgpack.decode(vault.unseal(certificate.id, certificate.order), type=PendingAcmeOrder)
    return order if order.names == certificate.spec.names and order.account in ("", config.account) else None


async def ensure_account(store: Store, vault: Vault) -> AcmeAccount:
    """Return the stored ACME account, and register it on first use. It is not looked up, because some CAs reject that request."""
    config = await _ensure_account_key(store, vault)
    if not config.account:
        return await _register_account(store, vault, config)

    account = _load_account(vault, config)
    if config.account_email != config.email:
        try:
            await call_blocking(acme_client.update_acme_contact, account, config.email)
        except AcmeError as error:  # a rejected address must not block renewals
            log.warning("failed to update the ACME account's email address", reason=error.message)
        else:
            await _update_account(store, config, account_email=config.email)
    return account


async def _register_account(store: Store, vault: Vault, config: WebConfig) -> AcmeAccount:
    account = replace(_load_account(vault, config), url="")
    binding_key = vault.unseal(BINDING_KEY_SEAL_ID, config.sealed_binding_key).decode() if config.binding else ""
    url = await call_blocking(acme_client.register_acme_account, account, config.email, config.binding, binding_key)
    if url != config.account:
        await _update_account(store, config, account=url, account_email=config.email)
    return replace(account, url=url)


async def _replace_rejected_account(
    store: Store, vault: Vault, rejected: AcmeAccount, rejection: AcmeError
) -> AcmeAccount:
    """Register again, with a new key only if the CA has deactivated the old one. Raise `rejection` if it had another cause."""
    try:
        is_deactivated = await call_blocking(acme_client.is_acme_account_deactivated, rejected)
        config = get_web_config(store.view())
        if is_deactivated and config.account == rejected.url:  # a concurrent order may have replaced it
            log.warning("replacing the ACME account", reason=rejection.message)
            account = await _register_with_new_key(store, vault, config)
        else:
            account = await _register_account(store, vault, await _ensure_account_key(store, vault))
    except AcmeError as error:
        message = f"{rejection.message}; registering the account again failed: {error.message}"
        raise AcmeError(message, rejection.failed_names, error.retry_after) from None

    if account == rejected:
        raise rejection
    return account


async def _register_with_new_key(store: Store, vault: Vault, old: WebConfig) -> AcmeAccount:
    """Replace the account, and restore it if the CA refuses a new one: a suspension can end, but a used binding stays used."""
    await _update_account(store, old, sealed_account_key=b"", account="")
    new = await _ensure_account_key(store, vault)
    try:
        return await _register_account(store, vault, new)
    except AcmeUnreachableError:  # the CA may have registered the new key
        raise
    except AcmeError:
        fields = {"sealed_account_key": old.sealed_account_key, "thumbprint": old.thumbprint, "account": old.account}
        if not get_web_config(store.view()).account:  # a concurrent order may have registered the new key
            await _update_account(store, new, **fields)
        raise


async def _update_account(store: Store, config: WebConfig, **fields: object) -> None:
    """Set fields of the stored account, unless its key has been replaced since `config` was read."""
    await update_web_config(
        store, lambda web: replace(web, **fields) if web.sealed_account_key == config.sealed_account_key else web
    )


async def _ensure_account_key(store: Store, vault: Vault) -> WebConfig:
    """Commit an account key if there is none. It precedes registration, so that a retry finds the same account at the CA."""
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
    return config


def _load_account(vault: Vault, config: WebConfig) -> AcmeAccount:
    return AcmeAccount(
        config.directory_url, vault.unseal(ACCOUNT_KEY_SEAL_ID, config.sealed_account_key), config.account, config.roots
    )
