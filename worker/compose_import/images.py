"""Gets an imported stack's images onto this node before Compose's containers stop."""

from __future__ import annotations

from contextlib import aclosing, suppress

from common.errors import Conflict, NotFound, ShoalError
from common.text.image_reference import parse_reference
from worker.compose_import.engine import ComposeEngine
from worker.images.distribution.credentials import ANONYMOUS
from worker.images.distribution.distribution import RegistryOperations
from worker.images.load_archive import LoadedImage
from worker.images.store import LocalImageStore


async def take_image(images: LocalImageStore, engine: ComposeEngine, name: str, id: str) -> None:
    """Make `name` refer to the engine's image `id`. Its registry may no longer have it. Raises ShoalError."""
    reference = parse_reference(name).with_default_tag()
    existing = _find_image_id(images, name)
    if existing and reference.digest:
        return

    local_id = _find_image_id(images, id) or await _load_image(images, engine, id)
    if existing not in ("", local_id):
        raise Conflict(
            f"Shoal has another image named {name} than Compose's container: run `shoal image rm {name}` on the node"
        )
    images.tag(images.find(local_id), reference._replace(tag="") if reference.digest else reference)


async def prefetch_image(images: LocalImageStore, distribution: RegistryOperations, name: str) -> None:
    """Pull an image if that needs no credentials. Otherwise its task does."""
    if not _find_image_id(images, name):
        with suppress(ShoalError):
            await distribution.pull_quietly(parse_reference(name).with_default_tag(), ANONYMOUS, collectible=True)


async def _load_image(images: LocalImageStore, engine: ComposeEngine, id: str) -> str:
    async with aclosing(engine.save_image(id)) as archive, aclosing(images.load_archive(archive)) as steps:
        loaded = {step.id async for step in steps if isinstance(step, LoadedImage)}
    if len(loaded) != 1:
        raise Conflict(f"{engine.name} has image {id} for {len(loaded)} platforms: pull it with `shoal pull` by digest")
    return loaded.pop()


def _find_image_id(images: LocalImageStore, name: str) -> str:
    try:
        return images.find(name).id
    except NotFound:
        return ""
