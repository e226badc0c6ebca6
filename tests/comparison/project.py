"""Models a project's files. Each `edit_` method is a step, and does nothing if its subject is missing, so any sublist can run."""

import json
from copy import deepcopy
from dataclasses import dataclass, field
from itertools import count
from typing import Any

IMAGE_VOLUMES = {"plain": (), "plain2": (), "store": ("/data",), "store2": ("/data",), "moved": ("/state",)}
DATA_PATHS = ("/data", "/state")
CONFIG_PATH = "/conf"
RESTORE_COMMAND = "/bin/restore"
ANONYMOUS = "anonymous"
BIND_SOURCE = "./uploads"
SHARING_KEYS = ("network_mode", "ipc", "pid", "volumes_from")
MAIN_FILE = "compose.yaml"  # in a step, this name and SECOND_FILE stand for the file's current name
OVERRIDE_FILE = "compose.override.yaml"
TEST_FILE = "compose.test.yaml"  # works alone, and on top of compose.yaml
SECOND_FILE = "compose.monitoring.yaml"  # at first, it shares no service with the other files
RESTORE_FILE = "restore.yaml"
INCLUDED_FILE = "common.yaml"  # the main, second and restore files include it while it has services
DEFAULT_NAMES = (MAIN_FILE, "compose.yml", "docker-compose.yml", "docker-compose.yaml")
SECOND_NAMES = (SECOND_FILE, "monitoring.yaml")
SECRET_KEY = "password"  # the main and second files use this key, for different files
PASSWORD = "PASSWORD"  # the stored variable
PORTS_PER_PROJECT = 10
RESTORE_JOB = "seed"  # overwrites the data in its volume, and exits
_first_ports = count(10000, PORTS_PER_PROJECT)  # concurrent sequences share the daemons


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
    port: int = 0
    has_secret: bool = False
    has_password: bool = False
    is_reader: bool = False  # mounts its named volumes read-only

    def render(self) -> dict[str, Any]:
        rendered = {
            "image": f"localhost/{self.image}",
            "pull_policy": "never",
            "environment": {"VALUE": self.value},
            "volumes": [self._render_mount(source, target) for target, source in sorted(self.mounts.items())],
            "profiles": [self.profile] if self.profile else [],
            "restart": self.restart,
            "ipc": "shareable",
        }
        if self.has_password:
            rendered["environment"][PASSWORD] = f"${{{PASSWORD}:-none}}"
        if self.has_secret:
            rendered["secrets"] = [SECRET_KEY]
        if self.port and self.shared != "network_mode":
            rendered["environment"]["PORT"] = "80"
            rendered["ports"] = [f"{self.port}:80"]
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

    def list_named_volumes(self) -> set[str]:
        return set(filter(is_named_volume, self.mounts.values()))

    def _render_mount(self, source: str, target: str) -> str:
        if source == ANONYMOUS:
            return target
        if source == BIND_SOURCE:  # on a remote node, two stacks cannot share a project path
            return f"{source}-${{COMPOSE_PROJECT_NAME}}:{target}"
        if target == CONFIG_PATH or self.is_reader:
            return f"{source}:{target}:ro"
        return f"{source}:{target}"


_REVERTED_FIELDS = (
    "services",
    "second_services",
    "restore_services",
    "included",
    "file_names",
    "volumes",
    "files",
    "_overrides",
)
TEST_SERVICES = {"web": Service("plain", {"/state": "scratch"}, value="test")}
_SECRET_FILES = {"main.secret": "of the application", "second.secret": "of the monitoring"}


class Project:
    """The projects of a sequence have the same `prefix`, and share the volumes `shared` and `external`, and the network `outside`."""

    def __init__(self, prefix: str, name: str) -> None:
        self.name = f"{prefix}-{name}"
        self.services = {"web": Service("plain"), "db": Service("store")}
        self.second_services = {"monitor": Service("store", {"/state": "metrics"}, value="second")}
        self.restore_services: dict[str, Service] = {}
        self.included: set[str] = set()  # the keys of `services` that are written to INCLUDED_FILE
        self.file_names = {file: file for file in (MAIN_FILE, SECOND_FILE, TEST_FILE, RESTORE_FILE)}
        self.volumes: set[str] = set()
        self.files = {"conf/base": "0"}
        self._is_internal = False
        self._prefix = prefix
        self._first_port = next(_first_ports)
        self._overrides: dict[str, str] = {}
        self._dropped: dict[str, Service] = {}
        self._history: list[Any] = []

    def edit(self, name: str, *arguments: str) -> None:
        if name != "revert":
            self._history.append(deepcopy({field: getattr(self, field) for field in _REVERTED_FIELDS}))
        getattr(self, f"edit_{name.replace('-', '_')}")(*arguments)

        self.included &= self.services.keys()
        for service in self._list_included().values():
            service.has_secret = False  # the including files give its key different contents
        for key in self.included:
            self.second_services.pop(key, None)
            self.restore_services.pop(key, None)

        _make_valid(self._list_included())
        for services in (self.services, self.second_services, self.restore_services):
            _make_valid(self._list_included() | services)
        for service in self.services.values():
            self.volumes.update(service.list_named_volumes())

    def _list_included(self) -> dict[str, Service]:
        return {key: self.services[key] for key in sorted(self.included)}

    def list_compose_files(self) -> dict[str, dict[str, Service]]:
        """Return the services of each file, by its current name. A file is deleted while it has none of its own."""
        contents = {self.file_names[MAIN_FILE]: self.services, TEST_FILE: TEST_SERVICES}
        for file, services in ((SECOND_FILE, self.second_services), (RESTORE_FILE, self.restore_services)):
            if services:
                contents[self.file_names[file]] = self._list_included() | services
        return contents

    def list_overridden(self) -> list[str]:
        return sorted(self._overrides.keys() & self.services.keys())

    def render(self) -> dict[str, str]:
        """Return the content of each file."""
        files = self.render_without_includes()
        if not self.included:
            return files

        included = self._list_included()
        files[INCLUDED_FILE] = self._render_file(included, _list_named_volumes(included), "")
        for file in self.list_compose_files().keys() - {TEST_FILE}:
            document = json.loads(files[file])
            for key in included:
                del document["services"][key]
            files[file] = json.dumps({"include": [INCLUDED_FILE], **document}, indent=2)
        return files

    def render_without_includes(self) -> dict[str, str]:
        """Return equivalent files, which contain the included services themselves."""
        files = self.files | _SECRET_FILES
        for file, services in self.list_compose_files().items():
            volumes = self.volumes if file in DEFAULT_NAMES else _list_named_volumes(services)
            files[file] = self._render_file(
                services, volumes, "second.secret" if file in SECOND_NAMES else "main.secret"
            )
        if overridden := self.list_overridden():
            services = {name: {"environment": {"VALUE": self._overrides[name]}} for name in overridden}
            files[OVERRIDE_FILE] = json.dumps({"services": services})
        return files

    def resolve_volume(self, key: str, stack: str) -> str:
        return self._render_volumes({key})[key].get("name", f"{stack}_{key}")

    def _render_volumes(self, volumes: set[str]) -> dict[str, Any]:
        options = {
            "shared": {"name": f"{self._prefix}-shared"},
            "external": {"name": f"{self._prefix}-external", "external": True},
        }
        return {name: options.get(name, {}) for name in sorted(volumes)}

    def _render_file(self, services: dict[str, Service], volumes: set[str], secret_file: str) -> str:
        document = {
            "services": {name: service.render() for name, service in services.items()},
            "volumes": self._render_volumes(volumes),
            "networks": {
                "default": {"internal": self._is_internal},
                "outside": {"name": f"{self._prefix}-outside", "external": True},
            },
        }
        for name, service in services.items():
            if service.has_secret:
                document["secrets"] = {SECRET_KEY: {"file": secret_file}}
                document["services"][name]["labels"] = {"secret": secret_file}  # or Compose would keep the container
        return json.dumps(document, indent=2)

    def _find(self, name: str) -> Service:
        return (self.second_services | self.services).get(name, Service("plain"))

    def edit_revert(self) -> None:
        if self._history:
            vars(self).update(self._history.pop())

    def edit_add(self, name: str, image: str) -> None:
        self.services.setdefault(name, Service(image))

    def edit_seed(self, volume: str, profile: str = "") -> None:
        self.second_services.pop(RESTORE_JOB, None)
        self.restore_services.clear()
        self.services[RESTORE_JOB] = Service("plain", {"/data": volume}, profile=profile, command=RESTORE_COMMAND)

    def edit_restore_file(self, dependency: str = "") -> None:
        """Move the job to the restore file, which then also declares the main file's service `dependency`."""
        job = self.services.pop(RESTORE_JOB, None)
        if job is None:
            return

        job.dependency = dependency
        self.restore_services = {RESTORE_JOB: job}
        if dependency in self.services:
            self.restore_services[dependency] = deepcopy(self.services[dependency])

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

    def edit_split(self, name: str) -> None:
        """Move a service to the second file."""
        if name in self.services and self.services.keys() - {name, RESTORE_JOB}:
            self.second_services[name] = self.services.pop(name)

    def edit_merge(self, name: str) -> None:
        """Move a service to the main file."""
        if name in self.second_services:
            self.services[name] = self.second_services.pop(name)

    def edit_copy(self, name: str) -> None:
        """Define a service in both files."""
        if name in self.services or name in self.second_services:
            self.second_services[name] = deepcopy(self._find(name))
            self.services[name] = deepcopy(self._find(name))

    def edit_include(self, name: str) -> None:
        """Move a service of the main file to the included file, or back."""
        self.included ^= {name}

    def edit_drop_second(self, name: str) -> None:
        self.second_services.pop(name, None)

    def edit_rename_main(self, name: str) -> None:
        self.file_names[MAIN_FILE] = name

    def edit_rename_second(self, name: str) -> None:
        self.file_names[SECOND_FILE] = name

    def edit_publish(self, name: str, index: str) -> None:
        self._find(name).port = self._first_port + int(index) % PORTS_PER_PROJECT

    def edit_secret(self, name: str) -> None:
        self._find(name).has_secret ^= True

    def edit_password(self, name: str) -> None:
        self._find(name).has_password = True

    def edit_reader(self, name: str) -> None:
        self._find(name).is_reader ^= True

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


def _make_valid(services: dict[str, Service]) -> None:
    """Remove the dependencies and ports that one file cannot have."""
    ports = set()
    for service in services.values():
        dependency = services.get(service.dependency)
        if dependency is None or dependency.profile or dependency.dependency:
            service.dependency = ""
            service.shared = ""
        if service.port in ports:
            service.port = 0
        ports.add(service.port)


def _list_named_volumes(services: dict[str, Service]) -> set[str]:
    return {name for service in services.values() for name in service.list_named_volumes()}


def is_restore_job(service: str) -> bool:
    return service.endswith(f"_{RESTORE_JOB}")


def is_named_volume(source: str) -> bool:
    return source != ANONYMOUS and not source.startswith(".")
