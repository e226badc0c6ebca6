"""Publishes, checks and removes a certificate's DNS-01 records.

A record is stored in `WebCertificate.dns_records` before the provider is called, and stays there until it is removed. A new leader
therefore continues the wait, and removes the records of an order that has ended.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import NamedTuple

import msgspec
import structlog
from msgspec.structs import replace

from common.model import WebCertificate
from common.model.web import DNS_01, RECORD_PRESENT, RECORD_UNKNOWN, ChallengeRecord
from manager.controllers.certificates import dns_lookup, dns_wait
from manager.controllers.certificates.account import AcmeError, DnsChallenge, call_blocking
from manager.controllers.certificates.dns01 import ProviderTimeoutError, change_txt_record, is_executable
from manager.controllers.certificates.persistence import DNS_SETTINGS_SEAL_ID, update_certificate
from manager.state.vault import Vault
from manager.state.web.web_certificates import get_web_config
from manager.store.base import PutObject, Store

REMOVAL_RETRY_DELAY = timedelta(minutes=30)
MAX_REMOVAL_ATTEMPTS = 24

log = structlog.get_logger()


class _Provider(NamedTuple):
    name: str
    settings: Mapping[str, str]

    async def change(self, action: str, record: ChallengeRecord) -> None:
        await call_blocking(change_txt_record, self.name, self.settings, action, (record.name, record.value))


class ChallengeRecords:
    """Manages the records of one certificate, with the DNS settings that apply when it is created."""

    def __init__(self, store: Store, vault: Vault, certificate_id: str) -> None:
        self._store = store
        self._certificate_id = certificate_id

        config = get_web_config(store.view())
        encoded = vault.unseal(DNS_SETTINGS_SEAL_ID, config.sealed_dns) if config.dns else b"{}"
        self._provider = _Provider(config.dns, msgspec.json.decode(encoded, type=dict[str, str]))

    @property
    def explicit_wait(self) -> timedelta | None:
        seconds = self._provider.settings.get("wait")
        return None if seconds is None else timedelta(seconds=float(seconds))

    async def publish(self, certificate: WebCertificate, challenges: Sequence[DnsChallenge]) -> None:
        """Publish the records that the order still lacks. After DNS-01 has failed, only hostnames that require it get one."""
        if not self._provider.name:
            return
        if certificate.failed_challenge == DNS_01:
            challenges = [challenge for challenge in challenges if not challenge.allows_http]

        known = {record.hostname for record in certificate.active_records}
        new = await asyncio.gather(*(self._build_record(each) for each in challenges if each.hostname not in known))
        await self._save(*new)

        unpublished = [record for record in self._list_active() if not (record.published_at or record.error)]
        for index, record in enumerate(unpublished):
            try:
                await self._provider.change("add", record)
            except ProviderTimeoutError as error:
                await self._save(*(replace(each, error=error.message) for each in unpublished[index:]))
                break
            except AcmeError as error:
                await self._save(replace(record, error=error.message))
            else:
                await self._save(replace(record, published_at=self._store.view().now))

    async def _build_record(self, challenge: DnsChallenge) -> ChallengeRecord:
        name = challenge.name
        if not is_executable(self._provider.name):  # executables such as acme-dns hooks map the name themselves
            name = await dns_lookup.resolve_challenge_alias(name)
        return ChallengeRecord(
            hostname=challenge.hostname,
            name=name,
            value=challenge.value,
            provider=self._provider.name,
            allows_http=challenge.allows_http,
        )

    async def check_visibility(self) -> None:
        """Query the authoritative servers, and store what they report. A server's outage does not erase an earlier result."""
        records = self._list_active()
        elapsed = dns_wait.time_since_publication(records, self._store.view().now)
        if self.explicit_wait is not None or elapsed < dns_wait.POLL_INTERVAL:
            return

        awaited = [record for record in records if record.published_at and record.visibility != RECORD_PRESENT]
        results = await asyncio.gather(*(dns_lookup.check_record_visibility(each.name, each.value) for each in awaited))
        changed = [
            replace(record, visibility=visibility)
            for record, visibility in zip(awaited, results, strict=True)
            if visibility not in (RECORD_UNKNOWN, record.visibility)
        ]
        await self._save(*changed)

    async def remove_due(self, certificate: WebCertificate) -> None:
        """Remove the records of ended orders. A removal that fails is retried later, and does not hold up the next order."""
        now = self._store.view().now
        timeout = None
        for record in certificate.dns_records:
            if record.remove_at is None or record.remove_at > now:
                continue
            error = timeout or await self._try_remove(record)
            if isinstance(error, ProviderTimeoutError):
                timeout = error

            failures = record.removal_failures + 1
            can_retry = record.provider == self._provider.name and failures < MAX_REMOVAL_ATTEMPTS
            if error and can_retry and not record.error:
                log.warning("failed to remove DNS record, retrying later", name=record.name, reason=error.message)
                await self._save(replace(record, remove_at=now + REMOVAL_RETRY_DELAY, removal_failures=failures))
                continue

            if error and not record.error:
                log.warning("failed to remove DNS record: delete it manually", name=record.name, reason=error.message)
            await self._replace([record], [])

    async def _try_remove(self, record: ChallengeRecord) -> AcmeError | None:
        if record.provider != self._provider.name:
            return AcmeError(f"the DNS provider is no longer {record.provider}")
        try:
            await self._provider.change("remove", record)
        except AcmeError as error:
            return error
        return None

    def _list_active(self) -> list[ChallengeRecord]:
        certificate = self._store.view().get(WebCertificate, self._certificate_id)
        return certificate.active_records if certificate else []

    async def _save(self, *records: ChallengeRecord) -> None:
        """Store records in place of those with the same content. A CA may reuse a token, which cancels that record's removal."""
        if records:
            await self._replace(records, records)

    async def _replace(self, old: Sequence[ChallengeRecord], new: Sequence[ChallengeRecord]) -> None:
        contents = {(record.name, record.value) for record in old}

        def change(certificate: WebCertificate) -> list[PutObject]:
            kept = [record for record in certificate.dns_records if (record.name, record.value) not in contents]
            return [PutObject(replace(certificate, dns_records=[*kept, *new]))]

        await update_certificate(self._store, self._certificate_id, change)
