"""Declares the storage options: volumes, mounts and the root file system."""

from __future__ import annotations

from cli.flags import grammar
from cli.flags.field import field_flag, field_list, field_option, option_group, pairs_to_dict, set_path
from cli.flags.types import BYTES, PAIR, ValueType
from common.notation.mounts import parse_mount, split_tmpfs, split_volumes

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

options = option_group(
    field_list(
        "HostConfig.Mounts",
        "--mount",
        type=ValueType("mount", parse_mount),
        help="Attach a mount (e.g. type=bind,source=/a,target=/b,readonly)",
    ),
    field_flag("HostConfig.ReadonlyRootfs", "--read-only", help="Mount the root file system read-only"),
    field_option("HostConfig.ShmSize", "--shm-size", type=BYTES, help="Size of /dev/shm"),
    field_list("HostConfig.StorageOpt", "--storage-opt", type=PAIR, shape=pairs_to_dict, help="Storage driver option"),
    field_list(
        "HostConfig.Tmpfs",
        "--tmpfs",
        type=ValueType("path", split_tmpfs),
        shape=pairs_to_dict,
        help="Mount a tmpfs, as PATH[:OPTIONS]",
    ),
    grammar.option(
        "-v", "--volume", multiple=True, help="Mount a volume or host directory, as [SOURCE:]TARGET[:OPTIONS]"
    ),
    field_option("HostConfig.VolumeDriver", "--volume-driver", help="Driver for volumes created for the container"),
    field_list("HostConfig.VolumesFrom", "--volumes-from", help="Mount volumes from another container, as NAME[:ro]"),
)


def fill(params: dict[str, Any], body: dict[str, Any]) -> None:
    binds, anonymous = split_volumes(params["volume"])
    if binds:
        set_path(body, "HostConfig.Binds", binds)
    if anonymous:
        body["Volumes"] = anonymous
