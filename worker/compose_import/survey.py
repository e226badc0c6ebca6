"""Describes what Docker, and this daemon, have of a Compose project. It changes nothing."""

from __future__ import annotations

import asyncio
import posixpath
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from common.compose.service_names import SERVICE_KEY_LABEL
from common.errors import InvalidArgument, ShoalError
from common.model.compose_import import DOCKER_ENGINE, SHOAL_ENGINE, ComposeContainer, ComposeMount, FoundComposeProject
from common.protocol.compose_import_api import digest_value
from common.settings import DaemonSettings
from common.specs.bind_mounts import can_hold_data, is_within, normalize_host_path
from common.text.image_reference import parse_reference
from worker.compose_import.engine import (
    CONFIG_HASH_LABEL,
    PROJECT_LABEL,
    ComposeEngine,
    Document,
    connect_engine,
    health_of,
    is_one_off,
    is_system_daemon,
    project_filter,
    restart_policy_of,
)
from worker.engine.container.container import Container

DOCKER_VOLUMES = Path("/var/lib/docker/volumes")
SURVEY_TIMEOUT = 10.0  # seconds for dockerd
_MAX_SECRET_SIZE = 1 << 20  # bytes
_ANONYMOUS_NAME = re.compile("[0-9a-f]{64}")  # Docker labels such volumes only since version 23


async def find_projects(settings: DaemonSettings, own: Iterable[Container], name: str) -> list[FoundComposeProject]:
    """Return the projects with this name. `own` lists this daemon's containers."""
    projects = []
    if any(each.labels.get(PROJECT_LABEL) == name and CONFIG_HASH_LABEL in each.labels for each in own):
        project = await _survey(connect_engine(settings, SHOAL_ENGINE), name)
        if project.containers:
            projects.append(project)
    if is_system_daemon(settings):
        project = await _survey_docker(connect_engine(settings, DOCKER_ENGINE), name)
        if project.containers or project.volumes:
            projects.append(project)
    return projects


async def _survey_docker(engine: ComposeEngine, name: str) -> FoundComposeProject:
    obstacle = "dockerd is not running: start it"
    if await asyncio.to_thread(_is_dockerd_running):  # otherwise, a connection could make systemd start it
        try:
            async with asyncio.timeout(SURVEY_TIMEOUT):
                return await _survey(engine, name)
        except TimeoutError:
            obstacle = "dockerd does not respond: try again"
        except ShoalError as error:
            obstacle = error.message
    directories = await asyncio.to_thread(sorted, DOCKER_VOLUMES.glob(f"{name}_*/_data"))
    volumes = [ComposeMount(volume=directory.parent.name, source=str(directory)) for directory in directories]
    return FoundComposeProject(volumes=volumes, obstacles=[obstacle])


def _is_dockerd_running() -> bool:
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "comm").read_bytes() == b"dockerd\n":
                return True
    return False


async def _survey(engine: ComposeEngine, name: str) -> FoundComposeProject:
    documents = sorted(await engine.inspect_project(name), key=_container_number)
    containers = [await _describe_container(engine, document) for document in documents]
    labeled = (await engine.get("/volumes", filters=project_filter(name)))["Volumes"] or ()
    volumes = [volume for volume in map(_describe_volume, labeled) if volume.volume and not volume.is_anonymous]

    obstacles = [*filter(None, map(_describe_bad_state, documents))]
    if documents:
        obstacles += _find_outside_users(documents, await engine.get("/containers/json"))
        options = (await engine.get("/info")).get("SecurityOptions") or ()
        if engine.name == DOCKER_ENGINE and {"name=userns", "name=rootless"}.intersection(options):
            obstacles.append("Docker remaps user IDs, so files would get the wrong owners: copy the volumes with tar")
    return FoundComposeProject(engine=engine.name, containers=containers, volumes=volumes, obstacles=obstacles)


def _container_number(document: Document) -> int:
    number = document["Config"]["Labels"].get("com.docker.compose.container-number", "")
    return int(number) if number.isdecimal() else 0


async def _describe_container(engine: ComposeEngine, document: Document) -> ComposeContainer:
    config = document["Config"]
    image = await engine.get(f"/images/{document['Image']}/json")
    environment = config.get("Env") or ()
    from_image = {*((image.get("Config") or {}).get("Env") or ())}.intersection(environment)
    pairs = (entry.partition("=") for entry in environment)
    mounts = [mount for mount in document["Mounts"] if mount["Type"] in ("bind", "volume")]
    return ComposeContainer(
        id=document["Id"],
        name=document["Name"].removeprefix("/"),
        service=config["Labels"].get(SERVICE_KEY_LABEL, ""),
        hostname=config["Hostname"],
        image=config["Image"],
        image_id=document["Image"],
        image_digest=_find_registry_digest(config["Image"], image),
        is_running=document["State"]["Running"],
        restart_policy=restart_policy_of(document),
        restart_attempts=document["HostConfig"]["RestartPolicy"].get("MaximumRetryCount", 0),
        variables={name: digest_value(value.encode()) for name, equals, value in pairs if equals},
        image_variables=sorted(entry.partition("=")[0] for entry in from_image),
        volumes=[await _describe_mount(engine, mount) for mount in mounts],
        published_ports=dict(_list_published_ports(document)),
    )


def _find_registry_digest(name: str, image: Document) -> str:
    with suppress(InvalidArgument):
        for reference in map(parse_reference, image.get("RepoDigests") or ()):
            if reference.name == parse_reference(name).name:
                return reference.digest
    return ""


def _list_published_ports(document: Document) -> Iterator[tuple[str, int]]:
    for port, bindings in (document["NetworkSettings"].get("Ports") or {}).items():
        number, _, protocol = port.partition("/")
        for binding in bindings or ():
            yield f"{binding['HostPort']}/{protocol}", int(number)


async def _describe_mount(engine: ComposeEngine, mount: Document) -> ComposeMount:
    if mount["Type"] == "volume":
        described = _describe_volume(await engine.get(f"/volumes/{mount['Name']}"))
    else:
        digest = "" if mount["RW"] else await asyncio.to_thread(_digest_small_file, Path(mount["Source"]))
        described = ComposeMount(source=normalize_host_path(mount["Source"]), digest=digest)
    return replace(described, target=posixpath.normpath(mount["Destination"]), read_only=not mount["RW"])


def _describe_volume(volume: Document) -> ComposeMount:
    options = volume.get("Options") or {}
    is_local = volume["Driver"] == "local"
    if is_local and {"bind", "rbind"}.intersection(options.get("o", "").split(",")):
        return ComposeMount(source=normalize_host_path(options.get("device", "")))
    is_remote = not is_local or "device" in options
    return ComposeMount(
        volume=volume["Name"],
        source=volume["Mountpoint"] or volume["Name"],
        is_anonymous=not is_remote and bool(_ANONYMOUS_NAME.fullmatch(volume["Name"])),
        is_remote=is_remote,
    )


def _digest_small_file(path: Path) -> str:
    with suppress(OSError):
        if path.is_file() and not is_within(str(path), ("/proc", "/sys")) and path.stat().st_size <= _MAX_SECRET_SIZE:
            return digest_value(path.read_bytes())
    return ""


def _describe_bad_state(document: Document) -> str:
    name = document["Name"].removeprefix("/")
    status = document["State"]["Status"]
    if is_one_off(document):
        return f"container {name} of `docker compose run` is running: wait for it, or stop it"
    if status == "running" and health_of(document) == "unhealthy":
        status = "unhealthy"
    if status in ("paused", "restarting", "unhealthy"):
        return (
            f"container {name} is {status}: repair it, or run `docker compose stop` to import without testing the stack"
        )
    return ""


def _find_outside_users(documents: list[Document], running: list[Document]) -> Iterator[str]:
    """Name the running containers of other projects that would be left with outdated data, or without their backend."""
    ids = {document["Id"] for document in documents}
    volumes = {mount.get("Name") for document in documents for mount in document["Mounts"]} - {None, ""}
    written = [path for document in documents for path in _written_project_paths(document)]
    active = (document for document in documents if document["State"]["Running"])
    networks = {name for document in active for name in _network_names(document)}

    for other in running:
        mounts = other.get("Mounts") or ()
        shared = [f"volume {mount['Name']}" for mount in mounts if mount.get("Name") in volumes]
        shared += [mount["Source"] for mount in mounts if is_within(mount.get("Source", ""), written)]
        shared += [f"network {name}" for name in sorted(networks & _network_names(other))]
        if shared and other["Id"] not in ids:
            yield f"container {other['Names'][0].removeprefix('/')} of another project also uses {shared[0]}: stop it first"


def _written_project_paths(document: Document) -> list[str]:
    directory = document["Config"]["Labels"].get("com.docker.compose.project.working_dir", "/")
    sources = (mount["Source"] for mount in document["Mounts"] if mount["Type"] == "bind" and mount["RW"])
    return [source for source in sources if can_hold_data(source) and is_within(source, [directory])]


def _network_names(document: Document) -> set[str]:
    return {*(document["NetworkSettings"].get("Networks") or ())} - {"bridge", "host", "none"}
