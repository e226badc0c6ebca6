"""Reports the services whose image or base image has a newer version. These notices affect no level or exit code."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import Service
from common.protocol.checkup import WARNING
from common.text.image_reference import parse_reference
from manager.findings.finding import Finding, Kind
from manager.state.images.outdated_images import describe_upgrade, list_outdated_tags
from manager.state.lookup import stack_name_of, summarize_names
from manager.store.base import StoreView


def outdated_image_notices(view: StoreView, subjects: Iterable[object]) -> Iterator[Finding]:
    for service in subjects:
        if isinstance(service, Service) and (notice := _describe_outdated_image(view, service)):
            yield notice


def _describe_outdated_image(view: StoreView, service: Service) -> Finding | None:
    tags = list_outdated_tags(view, service)
    if not tags:
        return None

    name = service.spec.name
    upgrade = describe_upgrade(view, service)
    noun = "base image" if tags[0].is_base else "image"
    images = summarize_names([parse_reference(tag.name).familiar_reference for tag in tags])
    text = f"service {name} can get a newer {noun}: {images}"
    remedy = f"run `shoal service upgrade {name}`"
    if upgrade.source == "checkout":
        remedy += " in its project's directory"
    if upgrade.has_data:
        text = f"service {name} has data, and can get a newer {noun}: {images}"
        remedy = f"after a backup, {remedy}: a newer version may convert the data"
    return Finding(Kind.OUTDATED_IMAGE, WARNING, name, text, remedy, stack=stack_name_of(service), upgrade=upgrade)
