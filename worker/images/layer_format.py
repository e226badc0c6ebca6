"""Chooses the format of new layers: EROFS images if the kernel can mount them from a file, and otherwise extracted files.

An image is written in one pass and removed with one unlink. File-backed mounts need Linux 6.12 and a suitable file system (ext4,
xfs or btrfs, but not tmpfs), so support is detected with a test mount.
"""

from __future__ import annotations

from common.errors import ShoalError
from worker.images.erofs import EROFS_FILENAME, FORMAT_EROFS, FORMAT_FILES
from worker.images.erofs.image import write_erofs_image
from worker.images.layout import ImageStorageLayout, remove_tree
from worker.images.overlay import LayerMounter, lazy_unmount
from worker.images.tar.extractor import TarExtractOptions
from worker.images.tar.tarformat import end_of_archive


async def choose_layer_format(layout: ImageStorageLayout, setting: str) -> str:
    """Resolve the layer-format setting (files, erofs or auto). Raises ShoalError if erofs is requested but cannot be mounted."""
    if setting == FORMAT_FILES:
        return FORMAT_FILES
    probe = layout.create_temp_layer_dir()
    mounter = LayerMounter(layout.links)
    try:
        write_erofs_image(iter([end_of_archive()]), probe / EROFS_FILENAME, TarExtractOptions())
        (probe / "diff").mkdir()
        await mounter.mount_erofs(probe / EROFS_FILENAME, probe / "diff")
        await lazy_unmount(probe / "diff")
    except OSError as error:
        if setting == FORMAT_EROFS:
            raise ShoalError(
                f"cannot mount EROFS layers from {layout.root} ({error.strerror}): this requires Linux 6.12 or later "
                "with EROFS, and a directory on ext4, xfs or btrfs; use --layer-format files or auto"
            ) from None
        return FORMAT_FILES
    finally:
        mounter.close()
        await remove_tree(probe)
    return FORMAT_EROFS
