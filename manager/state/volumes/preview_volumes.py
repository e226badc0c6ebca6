"""Keeps the volumes of removed previews out of the nodes' stored descriptions.

Managers know volumes by name. A node that was down during a removal still has the old ones, so a new preview of the same name would
wait for that node, or adopt its data when it returns.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TypeVar

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import NodeDescription, Preview, Volume
from common.model.slot_pin import AnonymousVolume
from common.preview_data import has_stack_prefix, removal_request_id
from manager.state.volumes.slot_volumes import find_volume_heir
from manager.store.base import StoreView

V = TypeVar("V")


def without_removed_previews(view: StoreView, node: NodeDescription) -> NodeDescription:
    for preview_id in node.preview_volumes:
        request = view.get(Volume, removal_request_id(preview_id))
        if request is not None and view.get(Preview, preview_id) is None:
            node = without_preview_volumes(view, node, preview_id, request.spec.labels[STACK_LABEL])
    return node


def without_preview_volumes(view: StoreView, node: NodeDescription, preview_id: str, stack: str) -> NodeDescription:
    def is_kept(volume: AnonymousVolume) -> bool:
        return not has_stack_prefix(volume.service_name, stack) or find_volume_heir(view, volume.service_id) is not None

    names = set(node.preview_volumes[preview_id])
    current = {name: volume for name, volume in node.current_anonymous_volumes.items() if is_kept(volume)}
    return replace(
        node,
        preview_volumes=_without_keys(node.preview_volumes, [preview_id]),
        volumes=node.volumes and [name for name in node.volumes if name not in names],
        volume_stacks=[name for name in node.volume_stacks if name != stack],
        volume_fingerprints=node.volume_fingerprints and _without_keys(node.volume_fingerprints, names),
        volume_copies=node.volume_copies and _without_keys(node.volume_copies, names),
        anonymous_volumes=node.anonymous_volumes and [*filter(is_kept, node.anonymous_volumes)],
        current_anonymous_volumes=current,
    )


def _without_keys(mapping: dict[str, V], keys: Collection[str]) -> dict[str, V]:
    return {key: value for key, value in mapping.items() if key not in keys}
