"""Compares the tags that services depend on with their registries, once a day. It changes no service's spec.

The local daemon sends only HEAD requests, which count against no pull limit. They cannot show whether an index has changed for the
service's platform, so the upgrade finds that out (manager/stacks/deploys/upgrade_image.py).

The results and the time of the check are stored, so a new leader neither repeats the check nor loses it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import timedelta

from msgspec.structs import replace

from common.aio.duties import report_progress
from common.model import Cluster, Service
from common.model.duty import HOUR
from common.model.image_updates import ImageUpdate
from common.protocol.tag_lookup_api import TagLookup, TagLookupResult
from common.text.image_reference import parse_reference
from manager.controllers.runner import ONLY_KEY, Controller
from manager.state.cluster_version import do_managers_run_release
from manager.state.images.outdated_images import UsedTag, find_update, list_used_tags
from manager.state.images.tag_lookups import LookUpTag, create_tag_lookup
from manager.state.vault import Vault
from manager.store.base import ObjectChange, PutObject, Store, StoreView
from manager.store.retry import commit_batch, update_object

CHECK_INTERVAL = timedelta(days=1)
FIRST_CHECK_DELAY = HOUR  # into a leader's term, so that the first check does not coincide with an upgrade
MAX_SLEEP = HOUR  # a suspended host or a corrected clock delays the check by no more than this
MAX_CONCURRENT_LOOKUPS = 4
MAX_STORED_ERRORS = 20
MAX_ERROR_LENGTH = 300  # characters

Results = Mapping[UsedTag, TagLookupResult]


class ImageCheckController(Controller):
    name, kinds, retry_delays = "image check", (Cluster,), (5.0, HOUR)

    def __init__(self, store: Store, vault: Vault, look_up: LookUpTag) -> None:
        self._store = store
        self._vault = vault
        self._look_up = look_up
        self._first_check_time: float | None = None

    def start(self, view: StoreView) -> Iterable[str]:
        return (ONLY_KEY,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (ONLY_KEY,) if _read_inputs(change.before) != _read_inputs(change.after) else ()

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        cluster = next(iter(view.all(Cluster)), None)
        if cluster is None:
            return None
        if cluster.image_check.requests <= cluster.image_check.served:
            if cluster.skips_image_checks:
                return None
            if (delay := self._seconds_until_due(view, cluster)) > 0:
                return min(delay, MAX_SLEEP)

        await self._check(cluster)
        return 0.0

    def _seconds_until_due(self, view: StoreView, cluster: Cluster) -> float:
        if not do_managers_run_release(view, "0.9.0"):  # an older manager would drop the results and the setting
            return MAX_SLEEP

        checked_at = cluster.image_check.checked_at
        if checked_at is None:
            now = asyncio.get_running_loop().time()
            self._first_check_time = self._first_check_time or now + FIRST_CHECK_DELAY
            return max((cluster.created_at + CHECK_INTERVAL - view.now).total_seconds(), self._first_check_time - now)
        if checked_at > view.now + CHECK_INTERVAL:
            return 0.0  # a wrong clock has recorded it
        return (checked_at + CHECK_INTERVAL - view.now).total_seconds()

    async def _check(self, cluster: Cluster) -> None:
        lookups = await self._list_lookups()
        found = await self._run_lookups({lookup for by_tag in lookups.values() for lookup in by_tag.values()})
        results = {id: {tag: found[lookup] for tag, lookup in by_tag.items()} for id, by_tag in lookups.items()}

        def build(view: StoreView, batch: Mapping[str, Results]) -> Sequence[PutObject]:
            current = view.get(Cluster, cluster.id)
            is_turned_off = current is None or (current.skips_image_checks and not cluster.skips_image_checks)
            return [] if is_turned_off else [*_record_results(view, batch)]

        def finish(current: Cluster) -> Cluster:
            status = replace(
                current.image_check,
                checked_at=self._store.view().now,
                errors=_list_errors(found),
                served=cluster.image_check.requests,
            )
            return replace(current, image_check=status)

        await commit_batch(self._store, results, build, leading=True)
        await update_object(self._store, Cluster, cluster.id, finish, leading=True)

    async def _list_lookups(self) -> dict[str, dict[UsedTag, TagLookup]]:
        """Return the lookups by service ID."""
        view = self._store.frozen_view()
        lookups = {}
        for service in view.all(Service):
            tags = list_used_tags(view, service)
            lookups[service.id] = {tag: create_tag_lookup(view, service, tag, self._vault) for tag in tags}
            await asyncio.sleep(0)
        return lookups

    async def _run_lookups(self, lookups: set[TagLookup]) -> dict[TagLookup, TagLookupResult]:
        pending = iter(lookups)
        found = {}

        async def run_pending_lookups() -> None:
            for lookup in pending:
                found[lookup] = await self._look_up(lookup)
                report_progress()

        async with asyncio.TaskGroup() as group:
            for _ in range(MAX_CONCURRENT_LOOKUPS):
                group.create_task(run_pending_lookups(), name="tag lookups")
        return found


def _read_inputs(cluster: object) -> tuple[bool, int] | None:
    return (cluster.skips_image_checks, cluster.image_check.requests) if isinstance(cluster, Cluster) else None


def _record_results(view: StoreView, batch: Mapping[str, Results]) -> Iterator[PutObject]:
    for id, results in batch.items():
        service = view.get(Service, id)
        if service is None:
            continue
        updates = [update for tag, result in results.items() if (update := _derive_update(service, tag, result))]
        if updates != service.image_updates:
            yield PutObject(replace(service, image_updates=updates))


def _derive_update(service: Service, tag: UsedTag, result: TagLookupResult) -> ImageUpdate | None:
    """An outage keeps the last result. A tag that is deleted or denied has no update, because no upgrade could get it."""
    previous = find_update(service.image_updates, tag)
    latest = result.image.digest
    if result.is_outage or (previous and previous.latest_digest == latest):
        return previous
    if latest in ("", tag.digest):
        return None
    return ImageUpdate(name=tag.name, digest=tag.digest, latest_digest=latest)


def _list_errors(found: Mapping[TagLookup, TagLookupResult]) -> dict[str, str]:
    errors = {
        parse_reference(lookup.name).familiar_reference: result.error[:MAX_ERROR_LENGTH]
        for lookup, result in found.items()
        if result.error
    }
    return dict(sorted(errors.items())[:MAX_STORED_ERRORS])
