"""Where images lie below the daemon's root folder, and how folders are taken away.

images/blobs/sha256/<hex>   layers as they came (gzip, zstd), configs, manifests
images/records/<hex>.json   one per image: what is not in its config
images/tags.json            name → image id
images/tmp/                 uploads on their way
images/parts/<hex>          blobs that a registry has sent a part of
images/leases/<hex>.json    what an unfinished pull has made already
layers/<chain id>/          layer.json, and the layer: extracted once in diff/, or layer.erofs, which is mounted at diff/ while needed
layers/l/<short>            links to the diff folders, short enough for 500 of them in one mount's options
layers/tmp-*                layers on their way in or out
rootfs/<container id>/      diff/, work/, merged/ and rootfs.json; upper, a link to diff/, or the folder itself in older ones
overlay2, image/overlay2/   links to rootfs/, for monitoring programs that look for containers' files where Docker has them
"""

from __future__ import annotations

import asyncio
import errno
import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from common.errors import NoSpace, ShoalError
from worker.images.erofs import EROFS_FILENAME


class StorageLayout:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.blobs = root / "images" / "blobs" / "sha256"
        self.records = root / "images" / "records"
        self.tags = root / "images" / "tags.json"
        self.uploads = root / "images" / "tmp"
        self.partial_blobs = root / "images" / "parts"
        self.leases = root / "images" / "leases"
        self.layers = root / "layers"
        self.links = root / "layers" / "l"
        self.rootfs = root / "rootfs"

    def create_directories(self) -> None:
        for folder in (
            self.blobs,
            self.records,
            self.uploads,
            self.partial_blobs,
            self.leases,
            self.links,
            self.rootfs,
        ):
            folder.mkdir(parents=True, exist_ok=True, mode=0o711)
        for link in (self.root / "overlay2", self.root / "image" / "overlay2" / "layerdb" / "mounts"):
            link.parent.mkdir(parents=True, exist_ok=True, mode=0o711)
            with suppress(FileExistsError):
                link.symlink_to(os.path.relpath(self.rootfs, link.parent))

    def blob(self, digest: str) -> Path:
        return self.blobs / digest.removeprefix("sha256:")

    def all_blobs(self) -> Iterator[tuple[str, Path]]:
        """Digest and file of each."""
        yield from ((f"sha256:{file.name}", file) for file in self.blobs.iterdir() if file.name[0] != ".")

    def partial_blob(self, digest: str) -> Path:
        return self.partial_blobs / digest.removeprefix("sha256:")

    def all_partial_blobs(self) -> Iterator[tuple[str, Path]]:
        yield from ((f"sha256:{file.name}", file) for file in self.partial_blobs.iterdir())

    def record(self, image: str) -> Path:
        return self.records / f"{image.removeprefix('sha256:')}.json"

    def layer(self, chain: str) -> Path:
        return self.layers / chain.removeprefix("sha256:")

    def create_upload_dir(self) -> Path:
        folder = self.temp_blob_path()
        folder.mkdir(mode=0o700)
        return folder

    def create_temp_layer_dir(self) -> Path:
        folder = self.temp_layer_path()
        folder.mkdir(mode=0o711)
        return folder

    def diff_dir(self, chain: str) -> Path:
        return self.layer(chain) / "diff"

    def erofs_image(self, chain: str) -> Path:
        return self.layer(chain) / EROFS_FILENAME

    def temp_layer_path(self) -> Path:
        """A free name that the next start cleans up: renaming to it needs no space on a full disk."""
        return self.layers / f"tmp-{secrets.token_hex(8)}"

    def temp_blob_path(self) -> Path:
        return self.uploads / secrets.token_hex(8)

    def free_bytes(self) -> int:
        """What a new layer may take."""
        status = os.statvfs(self.root)
        return status.f_bavail * status.f_frsize


@contextmanager
def translate_disk_full(what: str) -> Iterator[None]:
    """Turn the kernel's word for a full disk into the user's: NoSpace."""
    try:
        yield
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise NoSpace(
                f"no space left on the disk for {what}: remove what is not needed (shoal system prune)"
            ) from None
        raise


async def remove_tree(*paths: Path) -> None:
    """Remove folders with all in them, however deep, and files; stays on their file systems. Idempotent."""
    process = await asyncio.create_subprocess_exec(
        "rm", "-rf", "--one-file-system", "--", *map(str, paths), stderr=asyncio.subprocess.PIPE
    )
    _, complaint = await process.communicate()
    if process.returncode:
        why = complaint.decode(errors="replace").strip() or f"rm ended with {process.returncode}"
        raise ShoalError(f"removing files failed: {why}")
