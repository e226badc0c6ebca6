"""Creates images from a root file system tarball (`docker import`) or from a container (`docker commit`)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence

from common.model.container import ContainerConfig
from worker.host import host
from worker.images.catalog import ImageCommitSource, StoredImage
from worker.images.components import ImageStoreComponents
from worker.images.config import (
    ImageConfig,
    ImageHistoryEntry,
    RootFS,
    encode_image_config,
    now,
    strip_container_fields,
)
from worker.images.pins import GcPinSet


async def import_tar(
    components: ImageStoreComponents,
    pins: GcPinSet,
    body: AsyncIterator[bytes],
    *,
    config: ContainerConfig,
    message: str,
    platform: tuple[str, str, str] | None,
    base: Sequence[str],
) -> StoredImage:
    """Create an image with one layer on top of the chain IDs in `base`. `platform` is (os, architecture, variant), or None for the host's.

    Raises InvalidArgument if the body is not a tar archive.
    """
    pins.add(*base)
    layers = [components.layers.get(chain) for chain in base]
    parent = base[-1] if base else ""
    layers.append(await components.layers.create_from_tar(pins, parent, body))
    created = now()
    system, architecture, variant = platform or ("linux", host.architecture(), "")
    image = ImageConfig(
        os=system,
        architecture=architecture,
        variant=variant,
        created=created,
        config=config,
        rootfs=RootFS(diff_ids=[layer.diff_id for layer in layers]),
        history=[ImageHistoryEntry(created=created, comment=message) for _ in layers],
        comment=message,
    )
    return await components.add_image(pins, encode_image_config(image), layers)


async def commit_container(
    components: ImageStoreComponents,
    pins: GcPinSet,
    container: str,
    config: ContainerConfig,
    *,
    comment: str,
    author: str,
) -> StoredImage:
    """Create an image by adding one layer to the container's image. `config` must already be complete."""
    record = components.roots.get_record(container)
    pins.add(*record.chains)
    base = components.catalog[record.image].config if record.image in components.catalog else None
    lowers = [components.layers.get(chain) for chain in record.chains]
    layer = await components.layers.commit(
        pins, record.chains[-1] if record.chains else "", components.roots.upper_dir(container)
    )
    created = now()
    command = " ".join(config.cmd) if isinstance(config.cmd, list) else config.cmd or ""
    history = base.history if base else [ImageHistoryEntry(comment="unknown") for _ in lowers]
    image = ImageConfig(
        architecture=(base and base.architecture) or host.architecture(),
        variant=base.variant if base else "",
        created=created,
        author=author,
        comment=comment,
        config=strip_container_fields(config),
        rootfs=RootFS(diff_ids=[*(lower.diff_id for lower in lowers), layer.diff_id]),
        history=[*history, ImageHistoryEntry(created=created, created_by=command, author=author, comment=comment)],
    )
    parent = record.image if base else ""
    committed = ImageCommitSource(container=container, config=config)
    return await components.add_image(
        pins, encode_image_config(image), [*lowers, layer], parent=parent, commit_source=committed
    )
