"""Defines the values of --volume-pool, and when a host gets a pool by default. `shoald setup` and the client's plan share them."""

from __future__ import annotations

AUTO = "auto"
FILE = "file"
OFF = "off"
VOLUME_POOL_HELP = (
    "Keep volumes on XFS for fast replication and backups: file, a blank disk such as /dev/sdb, off, or auto for a file on "
    "new ext4 hosts (default auto)"
)
_MIN_FREE_BYTES = 10 << 30


def parse_volume_pool(text: str) -> str:
    """Return a valid value unchanged. Raises ValueError."""
    if text in (AUTO, FILE, OFF) or is_disk(text):
        return text
    raise ValueError(f"invalid --volume-pool {text!r}: expected auto, file, off or a device such as /dev/sdb")


def is_disk(choice: str) -> bool:
    return choice.startswith("/dev/")


def suits_pool_file(filesystem: str, free_bytes: int) -> bool:
    """Return whether a new host with this root file system gets a pool file by default."""
    return filesystem == "ext4" and free_bytes >= _MIN_FREE_BYTES


def describe_unmounted_pool(root: str) -> str:
    """Explain how to reach the volumes after Shoal was uninstalled from a host with a pool."""
    return (
        f"The volume pool is unmounted. To reach the files in {root}/volumes/NAME/_data, run "
        f"`mount -o loop {root}/volume-pool.img {root}/volumes` on the host or, for a pool on its own disk, "
        f"`mount UUID=$(cat {root}/volume-pool.uuid) {root}/volumes`."
    )
