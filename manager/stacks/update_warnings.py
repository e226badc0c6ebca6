"""Warns if an `update_config` turns off a default of `shoal up` only by omitting its key."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.model.service_policy import START_FIRST
from manager.stacks.translate import PreparedDeployment
from manager.state.policy import resolve_policy


def update_config_warnings(prepared: PreparedDeployment) -> Iterator[str]:
    for key, spec in prepared.services.items():
        deploy = prepared.deployment.project["services"].get(key, {}).get("deploy") or {}
        written = deploy.get("update_config")
        if written is None or spec.update_config is None:
            continue
        default = resolve_policy(replace(spec, update_config=None))
        if not default.tracks_stable_version:
            continue

        if "failure_action" not in written:
            yield (
                f"service {key}: a failed update is not rolled back, because its update_config has no failure_action: "
                "add `failure_action: rollback`, or `pause` to keep this"
            )
        if "order" not in written and default.update.order == START_FIRST:
            yield (
                f"service {key}: each task stops before its replacement starts, because its update_config has no order: "
                "add `order: start-first`, or `stop-first` to keep this"
            )
