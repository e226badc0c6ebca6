"""Creates images from a root file system tarball (`docker import`) or from a container (`docker commit`)."""

from __future__ import annotations

from collections.abc import AsyncIterator

from common.model.container import ContainerConfig
from worker.host import host
from worker.images.catalog import CommitSource, StoredImage
from worker.images.components import ImageComponents
from worker.images.config import HistoryEntry, ImageConfig, RootFS, encode_config, now, strip_container_fields
from worker.images.pins import PinSet


async def import_tar(
    parts: ImageComponents,
    hold: PinSet,
    body: AsyncIterator[bytes],
    *,
    config: ContainerConfig,
    message: str,
    platform: tuple[str, str, str] | None,
) -> StoredImage:
    """Create a single-layer image. `platform` is (os, architecture, variant), or None for the host's.

    Raises InvalidArgument if the body is not a tar archive.
    """
    layer = await parts.layers.extract(hold, "", body)
    created = now()
    system, architecture, variant = platform or ("linux", host.architecture(), "")
    image = ImageConfig(
        os=system,
        architecture=architecture,
        variant=variant,
        created=created,
        config=config,
        rootfs=RootFS(diff_ids=[layer.diff_id]),
        history=[HistoryEntry(created=created, comment=message)],
        comment=message,
    )
    return await parts.add_image(hold, encode_config(image), [layer])


async def commit_container(
    parts: ImageComponents, hold: PinSet, container: str, config: ContainerConfig, *, comment: str, author: str
) -> StoredImage:
    """Create an image by adding one layer to the container's image. `config` must already be complete."""
    record = parts.roots.record(container)
    hold.add(*record.chains)
    base = parts.catalog[record.image].config if record.image in parts.catalog else None
    below = [parts.layers.get(chain) for chain in record.chains]
    layer = await parts.layers.commit(
        hold, record.chains[-1] if record.chains else "", parts.roots.upper_dir(container)
    )
    created = now()
    command = " ".join(config.cmd) if isinstance(config.cmd, list) else config.cmd or ""
    old = base.history if base else [HistoryEntry(comment="unknown") for _ in below]
    image = ImageConfig(
        architecture=(base and base.architecture) or host.architecture(),
        variant=base.variant if base else "",
        created=created,
        author=author,
        comment=comment,
        config=strip_container_fields(config),
        rootfs=RootFS(diff_ids=[*(one.diff_id for one in below), layer.diff_id]),
        history=[*old, HistoryEntry(created=created, created_by=command, author=author, comment=comment)],
    )
    parent = record.image if base else ""
    committed = CommitSource(container=container, config=config)
    return await parts.add_image(hold, encode_config(image), [*below, layer], parent=parent, committed=committed)
