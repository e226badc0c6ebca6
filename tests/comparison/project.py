"""Models a project's files. Each `edit_` method is a step, and does nothing if its subject is missing, so any sublist can run."""

import json
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

IMAGE_VOLUMES = {"plain": (), "plain2": (), "store": ("/data",), "store2": ("/data",), "moved": ("/state",)}
DATA_PATHS = ("/data", "/state")
CONFIG_PATH = "/conf"
RESTORE_COMMAND = "/bin/restore"
ANONYMOUS = "anonymous"
BIND_SOURCE = "./uploads"
SHARING_KEYS = ("network_mode", "ipc", "pid", "volumes_from")
TEST_FILE = "compose.test.yaml"  # works alone, and on top of compose.yaml
SECOND_FILE = "compose.monitoring.yaml"  # a second project: it shares no service with the other files
RESTORE_JOB = "seed"  # overwrites the data in its volume, and exits


@dataclass
class Service:
    image: str
    mounts: dict[str, str] = field(default_factory=dict)  # sources by target
    value: str = "${VALUE:-default}"
    profile: str = ""
    dependency: str = ""
    shared: str = ""  # the key of SHARING_KEYS that names the dependency, in place of depends_on
    joins_bridge: bool = False
    restart: str = "no"
    command: str = ""
    replicas: int = 1  # only in a stack file

    def render(self) -> dict[str, Any]:
        rendered = {
            "image": f"localhost/{self.image}",
            "pull_policy": "never",
            "environment": {"VALUE": self.value},
            "volumes": [_render_mount(source, target) for target, source in sorted(self.mounts.items())],
            "profiles": [self.profile] if self.profile else [],
            "restart": self.restart,
            "ipc": "shareable",
        }
        if self.command:
            rendered["command"] = [self.command]
        if self.joins_bridge and self.shared != "network_mode":
            rendered["networks"] = ["default", "outside"]
        if self.shared == "volumes_from":
            rendered["volumes_from"] = [self.dependency]
        elif self.shared:
            rendered[self.shared] = f"service:{self.dependency}"
        elif self.dependency:
            rendered["depends_on"] = [self.dependency]
        return rendered


def _render_mount(source: str, target: str) -> str:
    if source == ANONYMOUS:
        return target
    if source == BIND_SOURCE:  # on a remote node, two stacks cannot share a project path
        return f"{source}-${{COMPOSE_PROJECT_NAME}}:{target}"
    if target == CONFIG_PATH:
        return f"{source}:{target}:ro"
    return f"{source}:{target}"


TEST_SERVICES = {"web": Service("plain", {"/state": "scratch"}, value="test")}
SECOND_SERVICES = {"monitor": Service("store", {"/state": "metrics"}, value="second")}


class Project:
    """The projects of a sequence have the same `prefix`, and share the volumes `shared` and `external`, and the network `outside`."""

    def __init__(self, prefix: str, name: str) -> None:
        self.name = f"{prefix}-{name}"
        self.services = {"web": Service("plain"), "db": Service("store")}
        self.volumes: set[str] = set()
        self.files = {"conf/base": "0"}
        self._is_internal = False
        self._prefix = prefix
        self._overrides: dict[str, str] = {}
        self._dropped: dict[str, Service] = {}
        self._history: list[Any] = []

    def edit(self, name: str, *arguments: str) -> None:
        if name != "revert":
            self._history.append(deepcopy((self.services, self.volumes, self.files, self._overrides)))
        getattr(self, f"edit_{name.replace('-', '_')}")(*arguments)

        for service in self.services.values():
            dependency = self.services.get(service.dependency)
            if dependency is None or dependency.profile or dependency.dependency:
                service.dependency = ""  # keeps the file valid
                service.shared = ""
            self.volumes.update(filter(is_named_volume, service.mounts.values()))

    def render(self) -> dict[str, str]:
        """Return the content of each file."""
        files = dict(self.files)
        files["compose.yaml"] = self._render_file(self.services, self.volumes)
        files[TEST_FILE] = self._render_file(TEST_SERVICES, {"scratch"})
        files[SECOND_FILE] = self._render_file(SECOND_SERVICES, {"metrics"})
        overridden = sorted(self._overrides.keys() & self.services.keys())
        if overridden:
            services = {name: {"environment": {"VALUE": self._overrides[name]}} for name in overridden}
            files["compose.override.yaml"] = json.dumps({"services": services})
        return files

    def resolve_volume(self, key: str, stack: str) -> str:
        return self._render_volumes({key})[key].get("name", f"{stack}_{key}")

    def _render_volumes(self, volumes: set[str]) -> dict[str, Any]:
        options = {
            "shared": {"name": f"{self._prefix}-shared"},
            "external": {"name": f"{self._prefix}-external", "external": True},
        }
        return {name: options.get(name, {}) for name in sorted(volumes)}

    def _render_file(self, services: dict[str, Service], volumes: set[str]) -> str:
        document = {
            "services": {name: service.render() for name, service in services.items()},
            "volumes": self._render_volumes(volumes),
            "networks": {
                "default": {"internal": self._is_internal},
                "outside": {"name": f"{self._prefix}-outside", "external": True},
            },
        }
        return json.dumps(document, indent=2)

    def _find(self, name: str) -> Service:
        return self.services.get(name, Service("plain"))

    def edit_revert(self) -> None:
        if self._history:
            self.services, self.volumes, self.files, self._overrides = self._history.pop()

    def edit_add(self, name: str, image: str) -> None:
        self.services.setdefault(name, Service(image))

    def edit_seed(self, volume: str, profile: str = "") -> None:
        self.services[RESTORE_JOB] = Service("plain", {"/data": volume}, profile=profile, command=RESTORE_COMMAND)

    def edit_drop(self, name: str) -> None:
        if name in self.services and self.services.keys() - {name, RESTORE_JOB}:
            self._dropped[name] = self.services.pop(name)

    def edit_restore(self) -> None:
        """Bring back the service that was dropped or renamed last."""
        if self._dropped:
            self.services.setdefault(*self._dropped.popitem())

    def edit_rename(self, name: str, new_name: str) -> None:
        if name in self.services and new_name not in self.services:
            self.services[new_name] = deepcopy(self.services[name])
            self.edit_drop(name)

    def edit_image(self, name: str, image: str) -> None:
        self._find(name).image = image

    def edit_env(self, name: str, value: str) -> None:
        self._find(name).value = value

    def edit_profile(self, name: str, profile: str = "") -> None:
        self._find(name).profile = profile

    def edit_depend(self, name: str, dependency: str) -> None:
        self.edit_share(name, dependency, "")

    def edit_share(self, name: str, owner: str, key: str) -> None:
        self._find(name).dependency = owner
        self._find(name).shared = key

    def edit_bridge(self, name: str) -> None:
        self._find(name).joins_bridge ^= True

    def edit_internal(self) -> None:
        self._is_internal ^= True

    def edit_restart(self, name: str, policy: str) -> None:
        self._find(name).restart = policy

    def edit_mount(self, name: str, target: str, source: str) -> None:
        self._find(name).mounts[target] = source

    def edit_unmount(self, name: str, target: str) -> None:
        self._find(name).mounts.pop(target, None)

    def edit_move_mount(self, name: str, target: str, new_target: str) -> None:
        mounts = self._find(name).mounts
        if target in mounts:
            mounts[new_target] = mounts.pop(target)

    def edit_rename_volume(self, name: str, new_name: str) -> None:
        self.volumes.discard(name)
        for service in self.services.values():
            service.mounts |= {target: new_name for target, source in service.mounts.items() if source == name}

    def edit_drop_volume(self, name: str) -> None:
        self.volumes.discard(name)
        for service in self.services.values():
            service.mounts = {target: source for target, source in service.mounts.items() if source != name}

    def edit_override(self, name: str, value: str) -> None:
        self._overrides[name] = value

    def edit_drop_override(self) -> None:
        self._overrides.clear()

    def edit_file(self, path: str, content: str) -> None:
        self.files[path] = content

    def edit_drop_file(self, path: str) -> None:
        self.files.pop(path, None)

    def edit_rename_file(self, path: str, new_path: str) -> None:
        if path in self.files:
            self.files[new_path] = self.files.pop(path)


def is_named_volume(source: str) -> bool:
    return source != ANONYMOUS and not source.startswith(".")
