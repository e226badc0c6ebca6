"""Endpoints that list and delete the builds of a development node's older revisions. This is an extension to the Docker API."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from common.api import http
from common.development import OLD_BUILDS_PATH
from common.model import RegistryManifest, Stack
from common.responses.registry import EndedRollbacksJson, OldBuildsJson
from manager.api.base import Endpoints
from manager.registry.garbage_collection import delete_manifests_and_blobs, measure_freed_bytes
from manager.stacks.old_builds import find_old_builds, list_ended_revisions, record_pruned_builds
from manager.store.base import Change, StoreView
from manager.validation.node_policy import is_development_cluster


class OldBuildsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(OLD_BUILDS_PATH, self.inspect), web.delete(OLD_BUILDS_PATH, self.remove)]

    async def inspect(self, _request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/old-builds`: Lists a development node's [old builds](disk.md#old-builds-on-a-development-node)
        as `Digests`, `RegistrySize` and `EndedRollbacks`.
        """
        _, report = _plan_removal(self._context.view)
        return http.json_response(report)

    async def remove(self, _request: web.Request) -> web.Response:
        """`DELETE /shoal/v1/cluster/old-builds`: Deletes the old builds from the registry. Beforehand, send their `Digests` to
        `POST /shoal/v1/images/prune`.
        """
        return http.json_response(await self._context.transact(_plan_removal))


def _plan_removal(view: StoreView) -> tuple[Sequence[Change], OldBuildsJson]:
    """A server has no old builds: it must be able to roll back to every revision."""
    manifests = find_old_builds(view) if is_development_cluster(view) else []
    changes = [*delete_manifests_and_blobs(view, *manifests), *record_pruned_builds(view, manifests)]
    report: OldBuildsJson = {
        "Digests": sorted({manifest.digest for manifest in manifests}),
        "RegistrySize": measure_freed_bytes(view, changes),
        "EndedRollbacks": _list_ended_rollbacks(view, manifests),
    }
    return changes, report


def _list_ended_rollbacks(view: StoreView, deleted: Sequence[RegistryManifest]) -> list[EndedRollbacksJson]:
    ended = {stack.spec.name: list_ended_revisions(stack, deleted) for stack in view.all(Stack)}
    return [{"Stack": name, "Revisions": numbers} for name, numbers in sorted(ended.items()) if numbers]
