"""Implements `shoal system df`."""

from __future__ import annotations

from typing import Any

import click

from cli.commands.container.ls import container_list_columns as container_columns
from cli.commands.image.ls import image_list_columns as image_columns
from cli.commands.image.ls import image_rows
from cli.commands.system.old_builds import suggest_deleting_old_builds
from cli.commands.volume.manage import COLUMNS as VOLUME_COLUMNS
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from common.text.sizes import format_size


@click.command(cls=ShoalCommand, examples=["shoal system df", "shoal system df -v"])
@list_format_option
@click.option("-v", "--verbose", is_flag=True, help="Show detailed information on space usage")
@click.pass_obj
def df(session: CliSession, form: str, verbose: bool) -> None:
    usage = session.client.get("/system/df", all=True)
    if verbose and not form:
        _print_verbose(usage)
    else:
        print_list(summarize_disk_usage(usage), _COLUMNS, list(_COLUMNS), form=form, raw=_raw_summary)
    if not form:
        suggest_deleting_old_builds(session.client)


_COLUMNS: Columns = {
    "Type": ("TYPE", lambda r: r["Type"]),
    "TotalCount": ("TOTAL", lambda r: str(r["Total"])),
    "Active": ("ACTIVE", lambda r: str(r["Active"])),
    "Size": ("SIZE", lambda r: format_size(r["Size"])),
    "Reclaimable": ("RECLAIMABLE", lambda r: _format_reclaimable(r["Size"], r["Reclaimable"])),
}
_UNCOUNTED = {"Total": "-", "Active": "-", "Reclaimable": None}


def summarize_disk_usage(usage: dict[str, Any]) -> list[dict[str, Any]]:
    """Return one row per object kind, with its total and active counts, size and reclaimable space."""
    images = usage.get("Images") or []
    used = sum(i["Size"] - max(i.get("SharedSize", 0), 0) for i in images if i.get("Containers", 0) > 0)
    layers = usage.get("LayersSize") or 0
    containers = usage.get("Containers") or []
    volumes = usage.get("Volumes") or []
    return [
        _summary_row("Images", images, sum(i.get("Containers", 0) > 0 for i in images), layers, max(layers - used, 0)),
        _summarize_kind(
            "Containers", containers, lambda c: c["State"] in ("running", "paused", "restarting"), _writable_layer_size
        ),
        _summarize_kind(
            "Local Volumes", volumes, lambda v: _volume_usage(v, "RefCount") > 0, lambda v: _volume_usage(v, "Size")
        ),
        _summarize_kind("Build Cache", usage.get("BuildCache") or [], lambda b: b["InUse"], _unshared_cache_size),
        *(row | _UNCOUNTED for row in usage.get("AdditionalUsage") or []),
    ]


def _summarize_kind(kind: str, items: list[Any], is_active: Any, size_of: Any) -> dict[str, Any]:
    free = sum(size_of(item) for item in items if not is_active(item))
    return _summary_row(kind, items, sum(bool(is_active(i)) for i in items), sum(size_of(i) for i in items), free)


def _summary_row(kind: str, items: list[Any], active: int, total: int, free: int) -> dict[str, Any]:
    return {"Type": kind, "Total": len(items), "Active": active, "Size": total, "Reclaimable": free}


def _writable_layer_size(container: dict[str, Any]) -> int:
    return int(container.get("SizeRw") or 0)


def _unshared_cache_size(record: dict[str, Any]) -> int:
    """Return the size of a build cache record, or 0 if it is already counted as an image layer."""
    return 0 if record.get("Shared") else int(record["Size"])


def _volume_usage(volume: dict[str, Any], name: str) -> int:
    return max(int((volume.get("UsageData") or {}).get(name, 0)), 0)


def _format_reclaimable(total: int, free: int | None) -> str:
    if free is None:
        return "-"
    return f"{format_size(free)} ({100 * free // total}%)" if total else format_size(free)


def _print_verbose(usage: dict[str, Any]) -> None:
    images = [row for image in usage.get("Images") or [] for row in image_rows(image)]
    print("Images space usage:\n")
    visible = ["Repository", "Tag", "ID", "CreatedSince", "Size", "SharedSize", "Containers"]
    print_list(images, image_columns(True), visible, minor=("CreatedSince", "ID"))
    print("\nContainers space usage:\n")
    visible = ["ID", "Image", "Command", "LocalVolumes", "Size", "RunningFor", "Status", "Names"]
    print_list(
        usage.get("Containers") or [], container_columns(True), visible, minor=("Command", "RunningFor", "Image", "ID")
    )
    print("\nLocal Volumes space usage:\n")
    print_list(usage.get("Volumes") or [], VOLUME_COLUMNS, ["Name", "Links", "Size"])
    if additional := usage.get("AdditionalUsage"):
        print("\nAdditional space usage:\n")
        print_list(additional, _COLUMNS, ["Type", "Size"])


def _raw_summary(row: dict[str, Any]) -> dict[str, int | None]:
    values = {
        "TotalCount": row["Total"],
        "Active": row["Active"],
        "Size": row["Size"],
        "Reclaimable": row["Reclaimable"],
    }
    return {name: value if isinstance(value, int) else None for name, value in values.items()}
