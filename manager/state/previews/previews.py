"""Looks up previews and their groups. Each lookup takes constant time, and needs a view that shows these objects."""

from __future__ import annotations

from datetime import datetime, timedelta

from common.compose.names import STACK_LABEL
from common.model import Preview, PreviewGroup, Service
from common.previews import iter_preview_prefixes, parse_preview_name
from manager.store.base import StoreView


def find_preview_group(view: StoreView, name: str) -> PreviewGroup | None:
    return next(iter(view.find(PreviewGroup, "name", name)), None)


def find_group_of_stack(view: StoreView, stack: str) -> PreviewGroup | None:
    """Return the group that makes this stack a preview, whether or not the preview exists yet."""
    name = parse_preview_name(stack)
    return find_preview_group(view, name.group) if name else None


def find_preview(view: StoreView, stack: str) -> Preview | None:
    return next(iter(view.find(Preview, "name", stack)), None)


def find_reserving_preview(view: StoreView, name: str) -> str:
    """Return the preview that owns or would own a stack, object or repository with this name, or ""."""
    for prefix in iter_preview_prefixes(name):
        if find_preview_group(view, prefix.group):
            return prefix.stack
    return ""


def preview_expiry(preview: Preview, group: PreviewGroup) -> datetime:
    return preview.deployed_at + timedelta(microseconds=group.spec.expire_after // 1000)


def find_preview_id(view: StoreView, service: Service) -> str:
    preview = find_preview(view, service.spec.labels.get(STACK_LABEL, ""))
    return preview.id if preview else ""
