"""Stands in for the nodes' part in a preview: they label its volumes with its ID, report them, and delete them on request."""

from collections import defaultdict
from datetime import timedelta

from msgspec.structs import replace

from common.model import Node, Preview, Volume
from common.preview_data import read_preview_id
from manager.store.base import PutObject
from tests.simulation.sequences.world import World

DELETION_TIME = timedelta(seconds=3)


class PreviewNodes:
    def __init__(self, world: World) -> None:
        self._world = world
        self._labels: dict[str, dict[str, str]] = defaultdict(dict)  # preview IDs by node and volume

    def reconcile(self) -> None:
        world = self._world
        requests = {}
        for request in world.view.all(Volume):
            preview_id = read_preview_id(request.spec.labels)
            if preview_id and request.created_at + DELETION_TIME <= world.now:
                requests[preview_id] = request.id

        self._label_new_volumes()
        for node in [*world.view.all(Node)]:
            if node.id not in world.powered_off:
                self._delete_and_report(node, requests)

    def _label_new_volumes(self) -> None:
        for preview in self._world.view.all(Preview):
            for name, volume in self._world.volumes.items():
                if name.startswith(f"{preview.spec.name}_"):
                    for node in volume.data:
                        self._labels[node].setdefault(name, preview.id)

    def _delete_and_report(self, node: Node, requests: dict[str, str]) -> None:
        labels = self._labels[node.id]
        names = [*(node.description.volumes or ())]
        kept = defaultdict(list)
        for name, preview_id in [*labels.items()]:
            volume = self._world.volumes[name]
            if preview_id in requests:
                volume.remove_from(node.id)
            if node.id in volume.data:
                kept[preview_id].append(name)
                continue
            del labels[name]
            names = [each for each in names if each != name]

        report = replace(node.description, preview_volumes=dict(kept), removed_volumes=sorted(requests.values()))
        if report != node.description:
            self._world.commit(PutObject(replace(node, description=replace(report, volumes=names))))
