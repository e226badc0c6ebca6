"""Stands in for the file systems of the tasks of data_project.py. A volume's rows are the paths of its files."""

import posixpath

from msgspec.structs import replace

from common.model import Node, Service, Task
from common.model.slot_pin import AnonymousVolume
from common.project_paths import path_below
from common.volume_inheritance import can_inherit
from manager.state.tasks.specs import task_spec
from manager.store.base import PutObject
from tests.simulation.sequences.data_project import DATA_STACK, IMAGE_VOLUME, VOLUME_IMAGE
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.world import RowVolume, World


class TaskFiles:
    def __init__(self, world: World) -> None:
        self._world = world
        self._anonymous: dict[str, set[str]] = {}  # the files of each volume

    def add_file(self, service_key: str, directory: str, name: str) -> set[str]:
        """Create a file in the service's running task, and return the directory's files."""
        view = self._world.view
        (service,) = view.find(Service, "name", f"{DATA_STACK}_{service_key}")
        tasks = [task for task in self._world.running_tasks.values() if task.service_id == service.id]
        require(len(tasks) == 1, "data-service-runs", f"{service_key}: {service.update_status}")

        (task,) = tasks
        if task_spec(view, task).container_spec.image != VOLUME_IMAGE:
            return self._add_to_mount(task, directory, name)
        files = self._anonymous[self._attach_anonymous_volume(service, task)]
        files.add(name)
        return files

    def _add_to_mount(self, task: Task, directory: str, name: str) -> set[str]:
        mounts = task_spec(self._world.view, task).container_spec.mounts
        around = (each for each in mounts if path_below(each.target, directory) is not None)
        mount = max(around, key=lambda each: len(each.target))
        inside = posixpath.join(mount.volume_options.subpath, path_below(mount.target, directory), "")

        volume = self._world.volumes.setdefault(mount.source, RowVolume(self._world, mount.source))
        rows = volume.read_rows(task.node_id) | {inside + name}
        volume.write_rows(task.node_id, rows)
        return {row.removeprefix(inside) for row in rows if row.startswith(inside)}

    def _attach_anonymous_volume(self, service: Service, task: Task) -> str:
        """Stand in for worker/agent/volumes/anonymous_volumes.py, and for the node's report."""
        self._world.commit(PutObject(replace(task, status=replace(task.status, volume_paths=(IMAGE_VOLUME,)))))
        node = self._world.view.get(Node, task.node_id)
        volumes = dict(node.description.current_anonymous_volumes)
        for name in sorted(volumes, reverse=True):
            if can_inherit(service, volumes[name].service_id, volumes[name].spec_version):
                return name

        name = f"{len(self._anonymous):064}"
        self._anonymous[name] = set()
        volumes[name] = AnonymousVolume(
            service.id, service.spec.name, task.slot, task.spec_version.index, IMAGE_VOLUME, has_data=True
        )
        report = replace(node.description, anonymous_volumes=[*volumes.values()], current_anonymous_volumes=volumes)
        self._world.commit(PutObject(replace(node, description=report)))
        return name
