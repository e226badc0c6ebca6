"""Defines the image store's paths under the daemon's root directory, and helpers for disk errors and removal.

images/blobs/sha256/<hex>   layer archives as received (gzip, zstd), configs, manifests
images/records/<hex>.json   per-image metadata that is not in the config
images/tags.json            reference → image id
images/tmp/                 uploads in progress
images/parts/<hex>          partially downloaded blobs
images/leases/<hex>.json    data that an unfinished pull needs
layers/<chain id>/          layer.json, plus extracted files in diff/ or layer.erofs (mounted at diff/ while in use)
layers/l/<short>            links to the diff directories, short enough to fit 500 in one mount's options
layers/tmp-*                layers being created or deleted
rootfs/<container id>/      diff/, work/, merged/, rootfs.json and upper (a link to diff/; a directory in older containers)
overlay2, image/overlay2/   links to rootfs/, for monitoring tools that expect Docker's layout
"""

from __future__ import annotations

import asyncio
import errno
import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from common.development import FREE_SPACE_HINT
from common.errors import NoSpace, ShoalError
from common.host.child_process import kill_process
from common.host.process_activity import watch_process_activity
from worker.images.erofs import EROFS_FILENAME


class ImageStorageLayout:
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
        for directory in (
            self.blobs,
            self.records,
            self.uploads,
            self.partial_blobs,
            self.leases,
            self.links,
            self.rootfs,
        ):
            directory.mkdir(parents=True, exist_ok=True, mode=0o711)
        for link in (self.root / "overlay2", self.root / "image" / "overlay2" / "layerdb" / "mounts"):
            link.parent.mkdir(parents=True, exist_ok=True, mode=0o711)
            with suppress(FileExistsError):
                link.symlink_to(os.path.relpath(self.rootfs, link.parent))

    def blob_path(self, digest: str) -> Path:
        return self.blobs / digest.removeprefix("sha256:")

    def all_blobs(self) -> Iterator[tuple[str, Path]]:
        yield from ((f"sha256:{file.name}", file) for file in self.blobs.iterdir() if file.name[0] != ".")

    def partial_blob_path(self, digest: str) -> Path:
        return self.partial_blobs / digest.removeprefix("sha256:")

    def all_partial_blobs(self) -> Iterator[tuple[str, Path]]:
        yield from ((f"sha256:{file.name}", file) for file in self.partial_blobs.iterdir())

    def image_record_path(self, image: str) -> Path:
        return self.records / f"{image.removeprefix('sha256:')}.json"

    def layer_dir(self, chain: str) -> Path:
        return self.layers / chain.removeprefix("sha256:")

    def create_upload_dir(self) -> Path:
        path = self.temp_blob_path()
        path.mkdir(mode=0o700)
        return path

    def create_temp_layer_dir(self) -> Path:
        path = self.temp_layer_path()
        path.mkdir(mode=0o711)
        return path

    def diff_dir(self, chain: str) -> Path:
        return self.layer_dir(chain) / "diff"

    def erofs_image(self, chain: str) -> Path:
        return self.layer_dir(chain) / EROFS_FILENAME

    def temp_layer_path(self) -> Path:
        """Return an unused path that is cleaned up at the next start. Renaming to it works even on a full disk."""
        return self.layers / f"tmp-{secrets.token_hex(8)}"

    def temp_blob_path(self) -> Path:
        return self.uploads / secrets.token_hex(8)

    def free_bytes(self) -> int:
        status = os.statvfs(self.root)
        return status.f_bavail * status.f_frsize


@contextmanager
def translate_disk_full(subject: str) -> Iterator[None]:
    """Translate ENOSPC and EDQUOT into a user-facing NoSpace error."""
    try:
        yield
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise NoSpace(
                f"no space left on device for {subject}: `shoal status` names what fills the disk, and `shoal system prune` "
                f"removes unused data ({FREE_SPACE_HINT})"
            ) from None
        raise


async def remove_tree(*paths: Path) -> None:
    """Remove files and directory trees of any depth, without crossing file systems. Idempotent.

    If the caller is canceled, the removal continues until the daemon exits, so the paths must not be used again. Waiting for it
    would delay a restart, during which no lease is renewed. The next startup removes what is left.
    """
    await asyncio.shield(remove_tree_for_reuse(*paths))


async def remove_tree_for_reuse(*paths: Path) -> None:
    """Like `remove_tree`, but a cancellation stops the removal, which could otherwise delete what a retry creates at these paths."""
    process = await asyncio.create_subprocess_exec(
        "rm", "-rf", "--one-file-system", "--", *map(str, paths), stderr=asyncio.subprocess.PIPE
    )
    try:
        with watch_process_activity(process.pid):
            _, stderr = await process.communicate()
    except asyncio.CancelledError:
        kill_process(process)
        await process.communicate()
        raise
    if process.returncode:
        reason = stderr.decode(errors="replace").strip() or f"rm exited with status {process.returncode}"
        raise ShoalError(f"failed to remove files: {reason}")
