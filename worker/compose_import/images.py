"""Gets an imported stack's images onto this node before Compose's containers stop, and into the built-in registry."""

from __future__ import annotations

from contextlib import aclosing, suppress

from common.errors import Conflict, NotFound, ShoalError
from common.text.image_reference import ImageReference, parse_reference
from worker.compose_import.engine import ComposeEngine
from worker.images.distribution.credentials import ANONYMOUS
from worker.images.distribution.distribution import RegistryOperations
from worker.images.load_archive import LoadedImage
from worker.images.store import LocalImageStore


async def take_image(
    images: LocalImageStore, distribution: RegistryOperations, engine: ComposeEngine, name: str, id: str
) -> None:
    """Make `name` refer to the engine's image `id`. Its registry may no longer have it. Raises ShoalError."""
    reference = parse_reference(name).with_default_tag()
    existing = _find_image_id(images, name)
    if existing and reference.digest:
        return

    try:
        local_id = _find_image_id(images, id) or await _load_image(images, engine, id)
    except ShoalError as error:  # with the containerd store, Docker may export an image without its layers
        if reference.digest:
            await prefetch_image(images, distribution, name)
        if reference.digest and _find_image_id(images, name):
            return
        remedy = (
            f"run `shoal pull {name}` on the node" if reference.digest else "build it again, and recreate its container"
        )
        raise Conflict(f"cannot copy image {name} from {engine.name} ({error.message}): {remedy}") from None
    if existing not in ("", local_id):
        raise _name_conflict(name)
    images.tag(images.find(local_id), reference._replace(tag="") if reference.digest else reference)


async def check_image_name_free(images: LocalImageStore, engine: ComposeEngine, name: str, id: str) -> None:
    """Raise Conflict if `name` is another image on this node. It compares layers, because the containerd store has other IDs."""
    if "@" in name or _find_image_id(images, name) in ("", id):
        return
    with suppress(NotFound):
        layers = (await engine.get(f"/images/{id}/json"))["RootFS"].get("Layers") or []
        if layers != images.find(name).config.rootfs.diff_ids:
            raise _name_conflict(name)


async def push_image_copy(images: LocalImageStore, distribution: RegistryOperations, name: str, prefix: str) -> None:
    """Push the image below `prefix`, unless any node can pull it. The copy is never collected: nothing could rebuild it."""
    reference = parse_reference(name)
    if reference.digest:
        with suppress(ShoalError):
            await distribution.resolve_digest(reference, ANONYMOUS, is_optional=True)
            return

    image = images.find(name)
    copy = _copy_repository(name, prefix)._replace(tag=f"imported-{image.id.removeprefix('sha256:')[:12]}")
    images.tag(image, copy)
    async with aclosing(distribution.push(copy, ANONYMOUS)) as messages:
        async for _ in messages:
            pass


def find_image_copy(images: LocalImageStore, name: str, prefix: str) -> str:
    """Return the name and digest under which `push_image_copy` has pushed the image, or ""."""
    id = _find_image_id(images, name)
    references = images.components.catalog.references(id) if id else ()
    repository = _copy_repository(name, prefix).name
    return next((str(each) for each in references if each.digest and each.name == repository), "")


def _copy_repository(name: str, prefix: str) -> ImageReference:
    return parse_reference(f"{prefix}/{parse_reference(name).path.removeprefix('library/')}")


def _name_conflict(name: str) -> Conflict:
    return Conflict(
        f"Shoal has another image named {name} than Compose's container: run `shoal image rm {name}` on the node"
    )


async def prefetch_image(images: LocalImageStore, distribution: RegistryOperations, name: str) -> None:
    """Pull an image if that needs no credentials. Otherwise its task does."""
    if not _find_image_id(images, name):
        with suppress(ShoalError):
            await distribution.pull_quietly(parse_reference(name).with_default_tag(), ANONYMOUS, collectible=True)


async def _load_image(images: LocalImageStore, engine: ComposeEngine, id: str) -> str:
    async with aclosing(engine.save_image(id)) as archive, aclosing(images.load_archive(archive)) as steps:
        loaded = {step.id async for step in steps if isinstance(step, LoadedImage)}
    if len(loaded) != 1:
        raise Conflict(f"{engine.name} has image {id} for {len(loaded)} platforms")
    return loaded.pop()


def _find_image_id(images: LocalImageStore, name: str) -> str:
    try:
        return images.find(name).id
    except NotFound:
        return ""
