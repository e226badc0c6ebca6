"""Defines the images, and reads what their containers see. Data is represented by tokens: files with unique names.

A token contains its name until the restore job overwrites it. Like a database, an image with a VOLUME writes to it when it starts.
"""

import os
import re
from dataclasses import dataclass, field
from pathlib import Path

from tests.comparison.project import CONFIG_PATH, DATA_PATHS, IMAGE_VOLUMES, PASSWORD, RESTORE_COMMAND
from tests.harness.images import archive, busybox_layer, layer

NAMESPACE_KINDS = ("net", "ipc", "pid")
_SECRETS_PATH = "/run/secrets"
_REPORT_SCRIPT = f"""#!/bin/sh
echo "image $(cat /image)"
echo "environment $VALUE${PASSWORD}"
for file in {_SECRETS_PATH}/*; do [ ! -f $file ] || echo "secrets ${{file##*/}}=$(cat $file)"; done
for file in {CONFIG_PATH}/*; do [ ! -f $file ] || echo "files ${{file##*/}}=$(cat $file)"; done
for path in {" ".join(DATA_PATHS)}; do for file in $path/*; do [ ! -f $file ] || echo "tokens $file"; done; done
"""
_START_COMMAND = "/bin/start"
_START_SCRIPT = """#!/bin/sh
for path; do echo started >> $path/.log; done
[ -z "$PORT" ] || httpd -p $PORT -h /bin
exec sleep 1d
"""
_RESTORE_SCRIPT = """#!/bin/sh
for file in /data/*; do [ ! -f $file ] || echo restored > $file; done
"""


@dataclass
class ContainerView:
    image: str
    environment: str
    files: set[str]  # NAME=CONTENT
    secrets: set[str]  # likewise
    tokens: set[str]  # paths
    root: Path = Path()
    volumes: dict[str, str] = field(default_factory=dict)  # by target; "" for a bind mount
    read_only_paths: set[str] = field(default_factory=set)
    has_volumes_from: bool = False
    networks: set[str] = field(default_factory=set)
    namespaces: dict[str, str] = field(default_factory=dict)  # their identities, by kind

    def describe_source(self, path: str) -> str:
        """Return what is mounted at the path, in terms that are the same on all targets."""
        volume = self.volumes.get(path)
        if volume is None:
            return "nothing"
        if not volume or "_path." in volume:
            return "project path"
        return "anonymous" if is_anonymous_volume(volume) else volume

    def can_write(self, volume: str) -> bool:
        return any(name == volume and path not in self.read_only_paths for path, name in self.volumes.items())

    def find_token(self, token: str) -> tuple[str, ...]:
        """Return the directories in which the container sees the token."""
        return tuple(path for path in DATA_PATHS if f"{path}/{token}" in self.tokens)


def is_anonymous_volume(name: str) -> bool:
    """Decide by the name, because Docker 26 fails to label the anonymous volumes that a compose file declares."""
    return bool(re.fullmatch("[0-9a-f]{64}", name))


def create_image_archive(name: str) -> bytes:
    scripts = {"/bin/report": _REPORT_SCRIPT, _START_COMMAND: _START_SCRIPT, RESTORE_COMMAND: _RESTORE_SCRIPT}
    files = layer({"image": name.encode()} | {path[1:]: script.encode() for path, script in scripts.items()})
    config = {
        "Cmd": [_START_COMMAND, *IMAGE_VOLUMES[name]],
        "StopSignal": "SIGKILL",
        "Volumes": {path: {} for path in IMAGE_VOLUMES[name]},
    }
    return archive([busybox_layer(), files], [f"localhost/{name}:latest"], config)


def read_container(inspected: dict) -> ContainerView:
    """Read a running container through /proc, which is much cheaper than an exec. Raises OSError if it exits."""
    process = Path("/proc", str(inspected["State"]["Pid"]))
    root = process / "root"
    variables = dict(re.findall(r"([^\0=]+)=([^\0]*)", (process / "environ").read_text()))
    return ContainerView(
        environment=variables.get("VALUE", "") + variables.get(PASSWORD, ""),
        secrets={f"{file.name}={file.read_text()}" for file in root.glob(f".{_SECRETS_PATH}/*")},
        files={f"{file.name}={file.read_text()}" for file in root.glob(f".{CONFIG_PATH}/*")},
        tokens={f"{path}/{file.name}" for path in DATA_PATHS for file in root.glob(f".{path}/*")},
        image=(root / "image").read_text(),
        root=root,
        volumes={mount["Destination"]: mount.get("Name", "") for mount in inspected["Mounts"]},
        read_only_paths={mount["Destination"] for mount in inspected["Mounts"] if not mount["RW"]},
        has_volumes_from=bool(inspected["HostConfig"].get("VolumesFrom")),
        networks=set(inspected["NetworkSettings"]["Networks"] or ()) - {"ingress"},
        namespaces={kind: os.readlink(process / "ns" / kind) for kind in NAMESPACE_KINDS},
    )


def parse_report(output: str) -> ContainerView | None:
    """Return what the `report` command saw, if it ran."""

    def find_values(key: str) -> set[str]:
        return {line.removeprefix(f"{key} ") for line in output.splitlines() if line.startswith(f"{key} ")}

    if not find_values("image"):
        return None
    return ContainerView(
        image="".join(find_values("image")),
        environment="".join(find_values("environment")),
        files=find_values("files"),
        secrets=find_values("secrets"),
        tokens=find_values("tokens"),
    )
