"""Defines, for each list that users control, the requests that exercise it. The scaling tests and bench/stall.py run them."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, NamedTuple, cast

from msgspec.structs import replace

from common.api.parse import convert_json_object
from common.compose.names import COMPOSE_MODE_LABEL, SECTIONS
from common.compose.variables import MAX_VARIABLES
from common.errors import InvalidArgument, ShoalError
from common.limits import MAX_PLACEMENT_PREFERENCES, InputLimits
from common.model import (
    IPAM,
    Cluster,
    Config,
    ConfigSpec,
    IPAMPool,
    Network,
    NetworkSpec,
    Node,
    NodeDescription,
    NodeStatus,
    Secret,
    SecretSpec,
)
from common.model.registry import MAX_REFERENCES
from common.model.shared import Platform
from common.previews import PREVIEW_GROUPS_PATH
from common.protocol import attachment_api, backup_api, references, registry_api, volume_locations
from common.settings import DaemonSettings
from manager.dispatcher.node_assignments import NodeAssignments
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.store.base import PutObject
from manager.validation.preview_groups import MAX_LIST_LENGTH
from tests.unit.manager.api.api import NODE, Api, open_manager_api
from tests.unit.scaling.entries import build_body, digest
from tests.unit.scaling.request_lists import RequestList, request_lists
from worker.engine.spec import mounts, ports, validate

Json = dict[str, Any]
Send = Callable[[Api, Json], Awaitable[None]]
CLUSTER_API = "/shoal/v1/cluster"
SERVICE: Json = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}}


class Scenario(NamedTuple):
    """Exercises one list. `build` returns a body with up to `limit` entries, and `send` asserts that it is accepted."""

    name: str
    limit: int
    build: Callable[[int], Json]
    send: Send
    on_manager: bool = True

    def __str__(self) -> str:
        return self.name


async def _run_service(api: Api, body: Json) -> None:
    """Create a service, run the control loops, build a node's assignments, list the service and plan an update."""
    await api.post("/services/create", body)
    await api.settle()
    NodeAssignments(NODE, SubscriptionIndex(), lambda: None, lambda _: None).take_snapshot(api.store.view())
    await api.get("/services", status="true")
    body = body | {"TaskTemplate": body["TaskTemplate"] | {"ForceUpdate": 1}}
    await api.post(f"{CLUSTER_API}/services/web/plan", body)


async def _deploy_stack(api: Api, body: Json) -> None:
    for query in ({}, {"dry-run": "true"}):
        await api.post(f"{CLUSTER_API}/stacks/shop", body, **query)
        await api.settle()
    await api.get("/services", status="true")


async def _redeploy_stack(api: Api, body: Json) -> None:
    await _deploy_stack(api, body)
    await _deploy_stack(api, {"Project": body["Project"], "KeepContents": [*body["Contents"]]})


def _post(path: str, version_of: type[Any] | None = None, after: tuple[str, Json] | None = None) -> Send:
    """Return a function that posts the body to `path`, after the request `after`. An update needs the version of an object."""

    async def send(api: Api, body: Json) -> None:
        if after:
            await api.post(*after)
        query = {"version": str(next(iter(api.store.view().all(version_of))).version.index)} if version_of else {}
        status, response = await api.call("POST", path, body, **query)
        assert status < 300, response
        await api.settle()

    return send


async def _validate_container(api: Api, body: Json, *, kind: type[Any]) -> None:
    request = convert_json_object(body, kind)
    with suppress(ShoalError):  # which settings are accepted depends on the host
        host, _ = validate.complete_host_config(request, request.host_config, DaemonSettings())
        ports.port_mappings(validate.complete_container_config(request, host, "0" * 64), host)
        mounts.parse_mounts(request, host, lambda _: ())


async def _update_variables(api: Api, body: Json) -> None:
    send = _post(f"{CLUSTER_API}/stacks/shop/variables")
    if "Expressions" in body:
        body = body | {"Set": dict.fromkeys(body["Expressions"], "value")}
    if "Unset" in body:
        await send(api, {"Set": dict.fromkeys(body["Unset"], "value")})
    await send(api, body)


def _stored_variables(count: int) -> Json:
    return {f"v{n}": "x" for n in range(count)}


async def _deploy_with_variables(api: Api, variables: Json) -> None:
    await _update_variables(api, {"Set": variables})
    templates = {
        "services.web": {"Values": variables, "Stored": variables, "Files": [{"Name": ".env", "Stored": variables}]}
    }
    await _deploy_stack(api, {"Project": {"services": {"web": {"image": "busybox"}}}, "Templates": templates})


async def _parse(api: Api, body: Json, *, kind: type[Any]) -> None:
    with suppress(InvalidArgument):  # required fields are checked last
        convert_json_object(body, kind)


_USER = {"Name": "ann", "Role": "deploy", "Stacks": ["shop"]}
_JOB = SERVICE | {"Mode": {"ReplicatedJob": {}}, "Schedule": {"Cron": "0 0 1 1 *"}}
_MANIFEST = {"digest": digest(0), "size": 1, "media_type": "application/vnd.oci.image.manifest.v1+json"}
# A minimal valid body and the function that sends it, by request type.
_ENDPOINTS: dict[str, tuple[Json, Send]] = {
    "ServiceSpec": (SERVICE, _run_service),
    "Deployment": ({"Project": {"services": {"v0": {"image": "busybox"}}}}, _deploy_stack),
    "NetworkSpec": ({"Name": "net", "Driver": "overlay"}, _post("/networks/create")),
    "SecretSpec": ({"Name": "key", "Data": "AAAA"}, _post("/secrets/create")),
    "ConfigSpec": ({"Name": "conf", "Data": "AAAA"}, _post("/configs/create")),
    "NodeSpec": ({"Role": "manager", "Availability": "active"}, _post(f"/nodes/{NODE}/update", Node)),
    "RunJobRequest": ({}, _post(f"{CLUSTER_API}/services/web/run", after=("/services/create", _JOB))),
    "DashboardDomainRequest": ({"Hostname": "shoal.example.com"}, _post(f"{CLUSTER_API}/dashboard")),
    "WebSettingsRequest": ({}, _post(f"{CLUSTER_API}/web/settings")),
    "PreviewGroupRequest": ({"Domain": "preview.internal"}, _post(f"{PREVIEW_GROUPS_PATH}/pr")),
    "Target": ({"name": "offsite", "repository": "/backups"}, _post(backup_api.TARGETS_PATH)),
    "NetworkAttachRequest": (
        {"node_id": NODE, "container_id": "c", "network": "open"},
        _post(attachment_api.ATTACHMENTS_PATH),
    ),
    "VariablesUpdate": ({}, _update_variables),
    "CommandFiles": ({"Project": {}}, _post(f"{CLUSTER_API}/stacks/shop/selection")),
    "ReferenceQuery": ({}, _post(references.PATH)),
    "RemoteVolumeQuery": ({"node_id": NODE, "volumes": []}, _post(volume_locations.PATH)),
    "PutManifest": (
        {"node_id": NODE, "repository": "app", "manifest": _MANIFEST, "lacking": True},
        _post(registry_api.PUT_MANIFEST),
    ),
    "StoredBlobsReport": ({"node_id": NODE}, _post(registry_api.REPORT_HELD)),
    "CacheUseReport": ({"repository": "app"}, _post(registry_api.REPORT_CACHE_USE)),
    "EvictCachedImages": ({"missing_bytes": 1}, _post(registry_api.EVICT_CACHED_IMAGES)),
    "CheckBlobReplication": ({}, _post(registry_api.CHECK_REPLICATION)),
}
# Request types whose handlers need a CA, a running node, deployed services or an external service. Only their parsing is measured.
_PARSED_ONLY = {
    *("CreateUserRequest", "UpdateUserRequest", "CredentialUseReport", "ServerCertificateRequest", "SwarmJoinRequest"),
    *(
        "JoinRequest",
        "ManagerMove",
        "SwarmInitRequest",
        "CreateAlertReceiverRequest",
        "RegistryLoginRequest",
        "NetworkDiagnosisRequest",
        "CheckupRequest",
        "CreateBackupTargetRequest",
        "UpdateBackupTargetRequest",
        "UpdateBackupScheduleRequest",
        "ComposeTextRequest",
        "CheckFilesRequest",
        "BackupFilesRequest",
    ),
    *("VolumeCreateRequest", "ContainerUpdateRequest", "ExecRequest", "_ExecStartRequest", "_RemovePathsRequest"),
    *("ContainerConfig", "FetchGitProjectRequest", "BackupRequest", "SetBackupScheduleRequest", "RecoverRequest"),
    *("StartServicesRequest", "StopServicesRequest", "StackRemovalRequest", "BeginRestoreRequest"),
    "DeployCommitRequest",
    "TagLookup",
    "CreateUniqueVolumeRequest",
    "ConnectRequest",
    "_PruneByDigestRequest",
    "ComposeImport",
    "BuildBases",
    "AccessReport",
}
# Lists that another check limits further than the parser does.
_LOWER_LIMITS = {
    "ContainerSpec.mounts": InputLimits().volumes,
    "ServiceSpec.web": InputLimits().routes,
    "WebRoute.redirect_from": InputLimits().routes - 1,
    "Placement.preferences": MAX_PLACEMENT_PREFERENCES,
    "PreviewGroupRequest.configs": MAX_LIST_LENGTH,
    "PreviewGroupRequest.constraints": MAX_LIST_LENGTH,
    "PreviewGroupRequest.networks": MAX_LIST_LENGTH,
    "PreviewGroupRequest.secrets": MAX_LIST_LENGTH,
    "VariablesUpdate.values": MAX_VARIABLES,
    "VariablesUpdate.expressions": MAX_VARIABLES,
    "VariablesUpdate.unset": MAX_VARIABLES,
    "PutManifest.blobs": MAX_REFERENCES,
    "PutManifest.children": MAX_REFERENCES,
}
# Lists that are rejected, or that accept only a few specific entries. Their scenarios measure the rejection.
REJECTED = {
    *("Mount.cluster_options", "ConfigReference.runtime", "TaskSpec.plugin_spec", "WebRoute.errors"),
    *("NetworkSpec.options", "Driver.options", "NetworkSpec.config_from", "WebSettingsRequest.dns_settings"),
    *("ContainerSpec.local_networks", "ContainerSpec.volumes_from"),
}


def _list_scenario(found: RequestList) -> Scenario:
    """Return the scenario for a list. Raises KeyError if its request type is new: add it to `_ENDPOINTS`."""
    kind = found.request
    if found.name == "Deployment.keep_contents":  # its entries must name deployed secrets
        return Scenario(found.name, 999, partial(_project, "secrets"), _redeploy_stack)
    if found.name in ("VariableTemplate.stored", "EnvFileTemplate.stored"):  # they must match the stored variables
        return Scenario(found.name, MAX_VARIABLES, _stored_variables, _deploy_with_variables)
    if kind.__name__ == "ContainerCreateRequest":
        base, send = {"Cmd": ["true"]}, partial(_validate_container, kind=kind)
    elif found.name == "Deployment.checked_revisions":  # they are stale after one deploy
        base, send = _ENDPOINTS["Deployment"][0], _post(f"{CLUSTER_API}/stacks/shop")
    elif kind.__name__ in _PARSED_ONLY:
        base, send = {}, partial(_parse, kind=kind)
    else:
        base, send = _ENDPOINTS[kind.__name__]
    name = found.name if found.name.startswith(f"{kind.__name__}.") else f"{kind.__name__}:{found.name}"
    limit = _LOWER_LIMITS.get(found.name, found.limit - 5)  # the rest of the body has a few entries too
    return Scenario(name, limit, partial(build_body, found.path, base=base), send, kind.__name__ in _ENDPOINTS)


def _labeled_service(labels: Json) -> Json:
    return SERVICE | {"Labels": labels}


def _project(section: str, count: int) -> Json:
    """Return a deployment whose one service uses `count` networks, volumes, secrets or configs."""
    names = [f"o{n}" for n in range(count)]
    uses = (
        [{"type": "volume", "source": name, "target": f"/{name}"} for name in names] if section == "volumes" else names
    )
    project = {"services": {"web": {"image": "busybox", section: uses}}, section: {name: {} for name in names}}
    return {"Project": project, "Contents": {f"{section}.{name}": "AAAA" for name in names}}


def _connected_services(count: int) -> Json:
    """Return a deployment whose services each have a dependency, a route and a published port."""
    services = {
        f"s{n}": {
            "image": "busybox",
            "depends_on": {"s0": {"condition": "service_started"}} if n else {},
            "x-shoal": {"web": f"https://s{n}.example.com:80"},
            "ports": [{"target": 80, "published": str(10_000 + n)}],
        }
        for n in range(count)
    }
    return {"Project": {"services": services}}


def _replicated_volumes(count: int) -> Json:
    options = {"VolumeOptions": {"Labels": {"shoal.copies": "1"}}}
    volumes = [{"Type": "volume", "Source": f"v{n}", "Target": f"/v{n}", **options} for n in range(count)]
    template = {"ContainerSpec": {"Image": "busybox", "Mounts": volumes}}
    return _labeled_service({COMPOSE_MODE_LABEL: "true"}) | {"TaskTemplate": template}


def _dynamic_ports(count: int) -> Json:
    return SERVICE | {"EndpointSpec": {"Ports": [{"TargetPort": n + 1} for n in range(count)]}}


def _label_routes(count: int) -> Json:
    return _labeled_service({"shoal.web": ",".join(f"v{n}.example.com" for n in range(count))})


def _label_headers(count: int) -> Json:
    return _labeled_service({"shoal.web": "example.com", **{f"shoal.web.headers.v{n}": "x" for n in range(count)}})


def _traefik_routers(count: int) -> Json:
    return _labeled_service({f"traefik.http.routers.r{n}.rule": f"Host(`v{n}.example.com`)" for n in range(count)})


def all_scenarios() -> list[Scenario]:
    """Return a scenario for each list in a request type, and for the lists that labels and compose projects contain."""
    sections = {section: 250 if section == "volumes" else 999 for section in SECTIONS if section != "services"}
    return [
        *map(_list_scenario, request_lists()),
        Scenario("replicated volumes", 250, _replicated_volumes, _run_service),
        Scenario("dynamic ports", 2000, _dynamic_ports, _run_service),
        Scenario("label routes", 500, _label_routes, _run_service),
        Scenario("label headers", 1000, _label_headers, _run_service),
        Scenario("Traefik routers", 500, _traefik_routers, _run_service),
        *(Scenario(f"stack {name}", limit, partial(_project, name), _deploy_stack) for name, limit in sections.items()),
        Scenario("stack services", 1000, _connected_services, _deploy_stack),
    ]


@asynccontextmanager
async def prepared_manager(scenario: Scenario, count: int) -> AsyncIterator[Api]:
    """Start a manager with two ready nodes, and the networks, secrets or configs that the scenario references."""
    if not scenario.on_manager:
        yield cast(Api, None)
        return
    async with open_manager_api() as api:
        view = api.store.view()
        (node,), (cluster,) = view.all(Node), view.all(Cluster)
        description = NodeDescription(platform=Platform(os="linux", architecture="v0"))
        node = replace(node, description=description, status=NodeStatus(state="ready"))
        objects: list[Any] = [node, Node(id="node1", description=description, status=node.status)]
        objects.append(replace(cluster, web=replace(cluster.web, traefik=True)))
        field = scenario.name.rpartition(".")[2]
        networks = range(count if field == "networks" else int("Attachment" in scenario.name))
        objects += [Network(id=f"net{n}", spec=NetworkSpec(name=f"v{n}", driver="overlay")) for n in networks]
        for n in range(count if field in ("secrets", "configs") else 1):
            objects.append(Secret(id=f"secret{n}", spec=SecretSpec(name=f"v{n}", data=b"x")))
            objects.append(Config(id=f"config{n}", spec=ConfigSpec(name=f"v{n}", data=b"x")))
        subnet = IPAM(config=[IPAMPool(subnet="172.16.0.0/16")])
        objects.append(
            Network(id="open", spec=NetworkSpec(name="open", driver="overlay", attachable=True, ipam=subnet))
        )
        await api.store.commit([*map(PutObject, objects)])
        await api.settle()
        yield api


async def run_scenario(scenario: Scenario, api: Api, body: Json) -> None:
    if not scenario.on_manager or scenario.name.rpartition(":")[2] not in REJECTED:
        return await scenario.send(api, body)
    with suppress(AssertionError):
        await scenario.send(api, body)
        raise RuntimeError(f"{scenario} was accepted: remove it from REJECTED")
