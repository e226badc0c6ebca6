"""Combines the managers' list of volumes with what the nodes report right now. All functions are pure.

A node that responds is the authority on its own volumes. For any other, the managers' last record stands.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from datetime import datetime
from typing import NamedTuple

from common.api.response_values import optional_timestamp_json
from common.errors import ShoalError
from common.net.tunnel_api import NodeLocation
from common.protocol.volume_usage import NodeVolume
from common.responses.volumes import (
    MountingContainerJson,
    SurveyedVolumeJson,
    VolumeNodeJson,
    VolumeSurveyJson,
    VolumeWithEntryJson,
)
from worker.api.tunnel.fan_out import list_failures

NodeResults = Sequence[tuple[NodeLocation, list[NodeVolume] | ShoalError]]


class _Holder(NamedTuple):
    node: NodeLocation
    volume: NodeVolume


def merge_volume_survey(listed: Sequence[VolumeWithEntryJson], results: NodeResults, local_id: str) -> VolumeSurveyJson:
    holders = defaultdict[str, list[_Holder]](list)
    responded = set()
    for node, result in results:
        if not isinstance(result, ShoalError):
            responded.add(node.node_id)
            for volume in result:
                holders[volume.name].append(_Holder(node, volume))

    known = {volume["Name"]: volume for volume in listed}
    volumes = [
        _merge_volume(known.get(name), name, holders[name], responded, local_id)
        for name in sorted(known.keys() | holders.keys())
    ]
    existing = [volume for volume in volumes if volume["Nodes"] or "HomeID" in volume]
    return {"Volumes": existing, "Unreachable": list_failures(results)}


def _merge_volume(
    listed: VolumeWithEntryJson | None,
    name: str,
    holders: Sequence[_Holder],
    responded: Collection[str],
    local_id: str,
) -> SurveyedVolumeJson:
    known: VolumeWithEntryJson = listed or {
        "Name": name,
        "Home": "",
        "Nodes": [],
        "Services": [],
        "BackupEntry": None,
    }
    nodes: list[VolumeNodeJson] = [{"ID": node.node_id, "Name": node.host, "State": "ready"} for node, _ in holders]
    nodes += [node for node in known["Nodes"] if node["ID"] not in responded]
    primary_id = known.get("HomeID")
    current = [holder for holder in holders if primary_id in (None, holder.node.node_id)]
    set_aside_times = [volume.set_aside_at for _, volume in holders if volume.set_aside_at]

    merged: SurveyedVolumeJson = {
        **known,
        "Nodes": sorted(nodes, key=lambda node: node["Name"]),
        "Anonymous": listed is None and any(volume.is_anonymous for _, volume in holders),
        "Removing": _list_removing_nodes(known, holders),
        "Containers": _list_containers(holders),
        "BackedUp": optional_timestamp_json(_find_last_backup(known, current)),
        "BackupNodes": [
            node.node_id for node, volume in current if volume.allows_remote_backup or node.node_id == local_id
        ],
        "SetAsideAt": optional_timestamp_json(max(set_aside_times, default=None)),
        "MeasuredAt": None,
    }
    if sizes := [volume.size for _, volume in current if volume.size]:
        merged["Size"] = sum(size.bytes for size in sizes)
        merged["MeasuredAt"] = optional_timestamp_json(min(size.measured_at for size in sizes))
    return merged


def _list_removing_nodes(known: VolumeWithEntryJson, holders: Sequence[_Holder]) -> list[str]:
    with_removed_preview = (node.host for node, volume in holders if volume.is_of_removed_preview)
    return sorted({*known.get("Removing", ()), *with_removed_preview})


def _list_containers(holders: Sequence[_Holder]) -> list[MountingContainerJson]:
    return [
        {
            "ID": container.id,
            "Name": container.name,
            "Node": node.host,
            "ServiceID": container.service_id,
            "Service": container.service_name,
        }
        for node, volume in holders
        for container in volume.containers
    ]


def _find_last_backup(known: VolumeWithEntryJson, holders: Sequence[_Holder]) -> datetime | None:
    """The managers know only scheduled backups, and a node only those that it took itself."""
    times = [volume.backed_up_at for _, volume in holders if volume.backed_up_at]
    if scheduled := known.get("BackedUp"):
        times.append(datetime.fromisoformat(scheduled))
    return max(times, default=None)


def list_removal_conditions(volume: SurveyedVolumeJson, survey: VolumeSurveyJson) -> list[str]:
    """Return what has to happen before the nodes can delete the volume."""
    conditions = [f"container {each['Name']} on node {each['Node']} is removed" for each in volume["Containers"]]
    waiting = {*volume.get("Removing", ()), *(node["Name"] for node in volume["Nodes"])}
    return conditions + [f"node {each['Node']} responds" for each in survey["Unreachable"] if each["Node"] in waiting]
