"""Describes what Docker, and this daemon, have of a Compose project. It changes nothing."""

from __future__ import annotations

import asyncio
import json
import posixpath
import re
from collections.abc import Awaitable, Iterable, Iterator
from contextlib import suppress
from operator import itemgetter
from pathlib import Path

from msgspec.structs import replace

from common.aio.supervise import describe_failure
from common.compose.service_names import SERVICE_KEY_LABEL
from common.errors import InvalidArgument, ShoalError
from common.model.compose_import import (
    DOCKER_ENGINE,
    FENCE_LABEL,
    SHOAL_ENGINE,
    ComposeContainer,
    ComposeMount,
    ComposeNetwork,
    FoundComposeProject,
)
from common.protocol.compose_import_api import digest_value
from common.settings import DaemonSettings
from common.specs.bind_mounts import can_hold_data, is_within, normalize_host_path, paths_overlap
from common.text.image_reference import parse_reference
from worker.compose_import.configuration import digest_variables, list_container_settings, list_image_settings
from worker.compose_import.engine import (
    CONFIG_HASH_LABEL,
    PROJECT_LABEL,
    ComposeEngine,
    Document,
    EngineAbsent,
    connect_engine,
    health_of,
    is_one_off,
    is_system_daemon,
    project_filter,
    restart_policy_of,
)
from worker.compose_import.host_references import find_host_references
from worker.engine.container.container import Container
from worker.host.docker_roots import find_docker_roots

SURVEY_TIMEOUT = 10.0  # seconds
_DIRECTORY_LABEL = "com.docker.compose.project.working_dir"
_ENV_FILES_LABEL = "com.docker.compose.project.environment_file"  # only set for --env-file
_NETWORK_STATE_FIELDS = ("Id", "Created", "Containers", "Status")
_MAX_SECRET_SIZE = 1 << 20  # bytes
_ANONYMOUS_NAME = re.compile("[0-9a-f]{64}")  # Docker labels such volumes only since version 23


async def find_projects(settings: DaemonSettings, own: Iterable[Container], name: str) -> list[FoundComposeProject]:
    """Return the projects with this name. `own` lists this daemon's containers."""
    projects = []
    if any(each.labels.get(PROJECT_LABEL) == name and CONFIG_HASH_LABEL in each.labels for each in own):
        project = await _report_failure(SHOAL_ENGINE, _survey(connect_engine(settings, SHOAL_ENGINE), name))
        if project.containers or project.is_incomplete:
            projects.append(project)
    if is_system_daemon(settings):
        project = await _report_failure(DOCKER_ENGINE, _survey_docker(connect_engine(settings, DOCKER_ENGINE), name))
        if project.containers or project.volumes or project.is_incomplete:
            projects.append(project)
    return projects


async def list_docker_projects(settings: DaemonSettings) -> dict[str, list[str]]:
    """Return the services of each of Docker's projects. Raises ShoalError."""
    if not is_system_daemon(settings) or not await asyncio.to_thread(_is_dockerd_running):
        return {}
    engine = connect_engine(settings, DOCKER_ENGINE)
    services: dict[str, set[str]] = {}
    filters = json.dumps({"label": [PROJECT_LABEL, SERVICE_KEY_LABEL, CONFIG_HASH_LABEL]})
    for entry in await engine.get("/containers/json", all="1", filters=filters):
        services.setdefault(entry["Labels"][PROJECT_LABEL], set()).add(entry["Labels"][SERVICE_KEY_LABEL])
    return {name: sorted(keys) for name, keys in services.items()}


async def _report_failure(engine: str, survey: Awaitable[FoundComposeProject]) -> FoundComposeProject:
    try:
        async with asyncio.timeout(SURVEY_TIMEOUT):
            return await survey
    except TimeoutError:
        obstacle = f"{engine} does not respond: try again"
    except (ShoalError, OSError) as error:
        obstacle = describe_failure(error)
    return FoundComposeProject(engine=engine, obstacles=[obstacle], is_incomplete=True)


async def _survey_docker(engine: ComposeEngine, name: str) -> FoundComposeProject:
    roots = await asyncio.to_thread(find_docker_roots)
    if await asyncio.to_thread(_is_dockerd_running):  # otherwise, a connection could make systemd start it
        with suppress(EngineAbsent):  # the process is a rootless dockerd, or runs in a container
            project = await _survey(engine, name)
            if project.containers or project.volumes:
                return project
            surveyed = (await engine.get("/info"))["DockerRootDir"]
            roots = await asyncio.to_thread(_without_directory, roots, surveyed)
    return await asyncio.to_thread(survey_docker_roots, roots, name)


def _without_directory(paths: list[Path], directory: str) -> list[Path]:
    return [path for path in paths if path.resolve() != Path(directory).resolve()]


def survey_docker_roots(roots: Iterable[Path], name: str) -> FoundComposeProject:
    """Search the data directories of engines that cannot be queried. Blocking. Raises OSError."""
    label = f'"{PROJECT_LABEL}":"{name}"'.encode()
    for root in roots:
        directories = sorted(root.glob(f"volumes/{name}_*/_data"))
        volumes = [ComposeMount(volume=directory.parent.name, source=str(directory)) for directory in directories]
        has_containers = any(label in file.read_bytes() for file in root.glob("containers/*/config.v2.json"))
        if volumes or has_containers:
            obstacle = (
                f"{root} has the project, but its dockerd is not running: start it (rootless Docker is unsupported)"
            )
            return FoundComposeProject(volumes=volumes, obstacles=[obstacle], is_incomplete=has_containers)
    return FoundComposeProject()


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

    if not documents:
        return FoundComposeProject(engine=engine.name, volumes=volumes, has_fence=await _has_fence(engine, name))

    everything = await engine.get("/containers/json", all="1")
    ids = {document["Id"] for document in documents}
    others = [entry for entry in everything if entry["Id"] not in ids and not _is_finished_one_off(entry)]
    obstacles = [*filter(None, map(_describe_bad_state, documents)), *_find_outside_users(documents, others)]
    if await _remaps_user_ids(engine):
        obstacles.append("Docker remaps user IDs, so files would get the wrong owners: copy the volumes with tar")

    used = {network for each in containers for network in each.networks} - {"bridge", "host", "none"}
    networks = [network for network in await engine.get("/networks") if network["Name"] in used]
    if any(FENCE_LABEL in (network.get("Labels") or ()) for network in networks):
        obstacles.append(
            "it was imported before, so Docker's data may be outdated: run `shoal up` without --import, or first return "
            "to Compose as in docs/guides/from-docker.md"
        )

    labels = max(documents, key=itemgetter("Created"))["Config"]["Labels"]
    directory = labels.get(_DIRECTORY_LABEL, "")
    return FoundComposeProject(
        engine=engine.name,
        containers=containers,
        volumes=volumes,
        obstacles=obstacles,
        networks=[_describe_network(engine, name, network, others) for network in networks],
        directory=directory,
        env_files=[*filter(None, labels.get(_ENV_FILES_LABEL, "").split(","))],
        outside_mounts=await _find_outside_mounts(engine, containers, others),
        has_fence=await _has_fence(engine, name),
        host_references=await asyncio.to_thread(find_host_references, _list_search_terms(name, directory, containers)),
    )


async def _has_fence(engine: ComposeEngine, name: str) -> bool:
    filters = json.dumps({"label": [f"{FENCE_LABEL}={name}"]})
    if await engine.get("/networks", filters=filters):
        return True
    return bool(await engine.get("/containers/json", all="1", filters=filters))


async def _remaps_user_ids(engine: ComposeEngine) -> bool:
    options = (await engine.get("/info")).get("SecurityOptions") or ()
    return engine.name == DOCKER_ENGINE and not {"name=userns", "name=rootless"}.isdisjoint(options)


def _is_finished_one_off(entry: Document) -> bool:
    return entry["State"] != "running" and is_one_off({"Config": {"Labels": entry.get("Labels") or {}}})


def _describe_network(engine: ComposeEngine, project: str, network: Document, others: list[Document]) -> ComposeNetwork:
    name = network["Name"]
    neighbors = [other for other in others if name in _network_names(other)]
    # Another project that is down may refer to a network with a custom name.
    is_own = (network.get("Labels") or {}).get(PROJECT_LABEL) == project and name.startswith(f"{project}_")
    is_private = is_own and not neighbors and network["Scope"] == "local" and engine.name == DOCKER_ENGINE
    definition = {field: value for field, value in network.items() if field not in _NETWORK_STATE_FIELDS}
    return ComposeNetwork(
        name=name,
        subnets=sorted(pool["Subnet"] for pool in network["IPAM"].get("Config") or () if pool.get("Subnet")),
        is_internal=network["Internal"],
        neighbors=sorted(map(_listed_name, neighbors)),
        has_running_neighbors=any(other["State"] == "running" for other in neighbors),
        definition=json.dumps(definition) if is_private else "",
    )


def _list_search_terms(project: str, directory: str, containers: list[ComposeContainer]) -> set[str]:
    terms = {directory, f"-p {project}", f"--project-name {project}", f"COMPOSE_PROJECT_NAME={project}"}
    terms.add(re.sub("^/(root|home/[^/]+)/", "~/", directory))
    for container in containers:
        terms.add(container.name)
        for mount in container.volumes:
            if not mount.read_only and can_hold_data(mount.source):
                terms.update((mount.source, mount.volume))
    return terms


def _container_number(document: Document) -> int:
    number = document["Config"]["Labels"].get("com.docker.compose.container-number", "")
    return int(number) if number.isdecimal() else 0


async def _describe_container(engine: ComposeEngine, document: Document) -> ComposeContainer:
    config = document["Config"]
    # The containerd image store drops an image that loses its name to a build or a pull, even if a container runs it.
    own_image = await engine.find(f"/images/{document['Image']}/json")
    image = own_image or await engine.find(f"/images/{config['Image']}/json") or {}
    variables = digest_variables(config)
    settings = list_container_settings(document)
    mounts = [mount for mount in document["Mounts"] if mount["Type"] in ("bind", "volume")]
    return ComposeContainer(
        id=document["Id"],
        name=document["Name"].removeprefix("/"),
        service=config["Labels"].get(SERVICE_KEY_LABEL, ""),
        hostname=config["Hostname"],
        image=config["Image"],
        image_id=image.get("Id", ""),
        has_lost_image=own_image is None,
        image_digest=_find_registry_digest(config["Image"], image),
        is_running=document["State"]["Running"],
        restart_policy=restart_policy_of(document),
        restart_attempts=document["HostConfig"]["RestartPolicy"].get("MaximumRetryCount", 0),
        variables=variables,
        image_variables=_list_equal_keys(variables, digest_variables(image.get("Config") or {})),
        settings=settings,
        image_settings=_list_equal_keys(settings, list_image_settings(image)),
        networks=sorted(_network_names(document)),
        aliases=_list_aliases(document),
        volumes=[await _describe_mount(engine, mount) for mount in mounts],
        published_ports=dict(_list_published_ports(document)),
    )


def _list_aliases(document: Document) -> list[str]:
    endpoints = document["NetworkSettings"].get("Networks") or {}
    return sorted({alias for endpoint in endpoints.values() for alias in endpoint.get("Aliases") or ()})


def _list_equal_keys(first: dict[str, str], second: dict[str, str]) -> list[str]:
    return sorted(key for key, _ in first.items() & second.items())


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


def _find_outside_users(documents: list[Document], others: list[Document]) -> Iterator[str]:
    """Name the running containers of other projects that use one of the project's volumes, or write to its data.

    Acceptance cannot replace this check: a directory that changes during the last copy arrives inconsistent.
    """
    volumes = {mount.get("Name") for document in documents for mount in document["Mounts"]} - {None, ""}
    written = [path for document in documents for path in _written_project_paths(document)]

    for other in others:
        mounts = other.get("Mounts") or ()
        shared = [f"volume {mount['Name']}" for mount in mounts if mount.get("Name") in volumes]
        writable = (mount.get("Source", "") for mount in mounts if mount.get("RW", True))
        shared += [source for source in writable if is_within(source, written)]
        if shared and other["State"] in ("running", "paused", "restarting"):
            yield f"container {_listed_name(other)} of another project also uses {shared[0]}: stop it first"


def _written_project_paths(document: Document) -> list[str]:
    directory = document["Config"]["Labels"].get(_DIRECTORY_LABEL, "/")
    sources = (mount["Source"] for mount in document["Mounts"] if mount["Type"] == "bind" and mount["RW"])
    return [source for source in sources if can_hold_data(source) and is_within(source, [directory])]


async def _find_outside_mounts(
    engine: ComposeEngine, containers: list[ComposeContainer], others: list[Document]
) -> dict[str, list[str]]:
    """Include stopped containers, because a timer may start one, for example to take a backup."""
    own = {mount.source for container in containers for mount in container.volumes if can_hold_data(mount.source)}
    if not own or not others:
        return {}
    listed = (await engine.get("/volumes"))["Volumes"] or ()
    volume_paths = {volume["Name"]: _describe_volume(volume).source for volume in listed}

    shared = {}
    for other in others:
        sources = (volume_paths.get(each.get("Name"), each.get("Source", "")) for each in other.get("Mounts") or ())
        paths = filter(can_hold_data, map(normalize_host_path, sources))
        if overlapping := sorted({path for path in paths if paths_overlap(path, own)}):
            shared[_listed_name(other)] = overlapping
    return shared


def _listed_name(entry: Document) -> str:
    return str((entry["Names"] or [entry["Id"]])[0]).removeprefix("/")


def _network_names(document: Document) -> set[str]:
    return {*(document["NetworkSettings"].get("Networks") or ())}
