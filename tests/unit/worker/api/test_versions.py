"""Tests Engine API versioning. Endpoints implement the newest version, and requests and responses are converted for older clients."""

from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer
from yarl import URL

from common.api import http
from common.api.parse import convert_json_object
from common.errors import InvalidArgument
from common.model.container import HostConfig, NetworkingConfig, PortBinding
from common.model.shared import Mount, TmpfsOptions, VolumeOptions
from worker.api.server import create_api_app
from worker.api.versions.creation import apply_top_level_runtime, check_api_version_support, upgrade_host_config
from worker.api.versions.negotiation import API_VERSION_KEY

CONTAINER = {
    "Id": "0123456789abcdef",
    "State": {"StartedAt": "2026-01-02T03:04:05Z"},
    "Config": {"Hostname": "web", "MacAddress": "02:42:ac:11:00:02"},
    "HostConfig": {"KernelMemory": 0, "KernelMemoryTCP": 0, "Memory": 1},
    "NetworkSettings": {
        "IPAddress": "172.17.0.2",
        "Networks": {"bridge": {"Aliases": None}, "own": {"Aliases": ["db"]}},
    },
    "Storage": {"RootFS": None},
}
IMAGE = {
    "Id": "sha256:1",
    "RepoTags": [],
    "RepoDigests": [],
    "Size": 5,
    "VirtualSize": 5,
    "Containers": 2,
    "Descriptor": {},
}


async def versioned_response(path: str, answer: Any, version: str, route: str = "", **query: str) -> Any:
    """Return what a client of `version` receives from an endpoint that returns `answer`, or echoes its query if `answer` is None."""

    async def endpoint(request: web.Request) -> web.Response:
        return http.json_response(dict(request.query) if answer is None else answer)

    method, _, pattern = route.partition(" ") if route else ("GET", "", path)
    app = create_api_app([web.RouteDef(method, pattern, endpoint, {})])
    async with TestClient(TestServer(app)) as client:
        prefix = f"/v{version}" if version else ""
        async with client.request(method, prefix + path, params=query) as response:
            return await response.json()


async def test_container_inspect_is_adapted_to_api_version() -> None:
    async def inspect(version: str) -> Any:
        return await versioned_response("/containers/x/json", CONTAINER, version, "GET /containers/{id}/json")

    old, middle, new, unversioned = [await inspect(version) for version in ("1.24", "1.45", "1.51", "")]
    networks = old["NetworkSettings"]["Networks"]
    assert networks["own"]["Aliases"] == ["db", "0123456789ab", "web"]
    assert networks["bridge"]["Aliases"] is None
    assert old["HostConfig"] == {"KernelMemory": 0, "KernelMemoryTCP": 0, "Memory": 1}
    assert middle["NetworkSettings"]["Networks"]["own"]["Aliases"] == ["db"]
    assert middle["HostConfig"] == {"Memory": 1}
    assert "Storage" not in old | middle | new
    for details in (old, middle, new, unversioned):
        assert details["NetworkSettings"]["IPAddress"] == "172.17.0.2"
        assert details["Config"]["MacAddress"]


@pytest.mark.parametrize(
    ("started", "aliases"),
    [("0001-01-01T00:00:00Z", ["db"]), ("2026-01-02T03:04:05Z", ["db", "0123456789ab", "web"])],
)
async def test_old_api_adds_id_and_hostname_to_aliases_of_started_container(started: str, aliases: list[str]) -> None:
    container = CONTAINER | {"State": {"StartedAt": started}}
    details = await versioned_response("/containers/x/json", container, "1.43", "GET /containers/{id}/json")
    assert details["NetworkSettings"]["Networks"]["own"]["Aliases"] == aliases


async def test_image_list_is_adapted_to_api_version() -> None:
    async def row(version: str) -> Any:
        return (await versioned_response("/images/json", [IMAGE], version))[0]

    old = await row("1.24")
    assert (old["RepoTags"], old["RepoDigests"]) == (["<none>:<none>"], ["<none>@<none>"])
    assert (old["VirtualSize"], old["Containers"]) == (5, -1)
    assert "VirtualSize" in await row("1.43")
    assert set(await row("1.44")) == set(IMAGE) - {"VirtualSize", "Descriptor"}
    assert await row("1.51") == await row("") == {name: IMAGE[name] for name in IMAGE if name != "VirtualSize"}


@pytest.mark.parametrize(
    ("version", "fields"),
    [("1.24", ["seccomp", "cgroupns"]), ("1.25", ["name=seccomp,profile=builtin", "name=cgroupns"])],
)
async def test_security_options_are_bare_names_before_api_1_25(version: str, fields: list[str]) -> None:
    info = {"SecurityOptions": ["name=seccomp,profile=builtin", "name=cgroupns"]}
    assert (await versioned_response("/info", info, version))["SecurityOptions"] == fields


@pytest.mark.parametrize(
    ("route", "version", "query", "expected"),
    [
        ("POST /volumes/prune", "1.41", {}, {"filters": '{"all":["true"]}'}),
        ("POST /volumes/prune", "1.41", {"filters": '{"all":["0"]}'}, {"filters": '{"all":["0"]}'}),
        ("POST /volumes/prune", "1.42", {}, {}),
        ("POST /containers/{id}/wait", "1.29", {"condition": "removed"}, {}),
        ("GET /images/json", "1.40", {"filter": "a*"}, {"filter": "a*", "filters": '{"reference":["a*"]}'}),
        ("GET /images/json", "1.41", {"filter": "a*"}, {"filter": "a*"}),
    ],
)
async def test_query_parameters_of_old_versions_are_translated(
    route: str, version: str, query: dict[str, str], expected: dict[str, str]
) -> None:
    assert await versioned_response(route.split()[1].replace("{id}", "x"), None, version, route, **query) == expected


@pytest.mark.parametrize(
    ("version", "message"),
    [
        ("1.23", "client version 1.23 is too old. Minimum supported API version is 1.24"),
        ("1.99", "client version 1.99 is too new"),
        ("1", "invalid API version '1'"),
    ],
)
async def test_unsupported_api_versions_are_rejected(version: str, message: str) -> None:
    assert (await versioned_response("/images/json", [], version))["message"].startswith(message)


@pytest.mark.parametrize(
    ("method", "path", "status", "expected"),
    [
        ("GET", "/images/a%2Fb/json", 200, "a/b"),
        ("GET", "/images/a%20b/json", 200, "a b"),
        ("DELETE", "/images/a/json", 405, None),
        ("GET", "/v1.44/images/a/json", 404, None),
        ("GET", "/nothing", 404, None),
    ],
)
async def test_version_prefix_does_not_affect_routing(
    method: str, path: str, status: int, expected: str | None
) -> None:
    async def endpoint(request: web.Request) -> web.Response:
        return http.json_response(request.match_info["name"])

    app = create_api_app([web.RouteDef("GET", "/images/{name:.+}/json", endpoint, {})])
    async with TestClient(TestServer(app)) as client:
        for prefix in ("/v1.44", "/v1.24"):
            async with client.request(method, URL(prefix + path, encoded=True)) as response:
                assert response.status == status
                assert expected is None or await response.json() == expected


def test_host_config_keeps_semantics_of_old_api_versions() -> None:
    host = HostConfig(
        auto_remove=True,
        console_size=[3, 4],
        mounts=[Mount(type="volume", target="/a", tmpfs_options=TmpfsOptions(), volume_options=VolumeOptions())],
    )
    first, second = (upgrade_host_config({API_VERSION_KEY: version}, host) for version in ((1, 24), (1, 41)))  # type: ignore[arg-type]
    assert (first.auto_remove, first.ipc_mode, first.console_size) == (False, "shareable", [0, 0])
    assert (second.auto_remove, second.ipc_mode, second.console_size) == (True, "", [0, 0])
    assert first.mounts == second.mounts == [Mount(type="volume", target="/a", volume_options=VolumeOptions())]
    assert upgrade_host_config({API_VERSION_KEY: (1, 44)}, host) == host  # type: ignore[arg-type]


@pytest.mark.parametrize(("version", "published"), [((1, 52), [PortBinding()]), ((1, 53), None)])
def test_port_without_bindings_is_published_before_api_1_53(
    version: tuple[int, int], published: list[PortBinding] | None
) -> None:
    host = HostConfig(port_bindings={"80/tcp": None})
    assert upgrade_host_config({API_VERSION_KEY: version}, host).port_bindings == {"80/tcp": published}  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("in_host_config", "top_level", "expected", "warned"),
    [("", "runc", "runc", False), ("crun", "runc", "crun", False), ("", None, "", False), ("", "kata", "", True)],
)
def test_runtime_outside_host_config_is_used_as_fallback(
    in_host_config: str, top_level: str | None, expected: str, warned: bool
) -> None:
    host, warnings = apply_top_level_runtime(HostConfig(runtime=in_host_config), top_level, ["crun", "runc"])
    assert (host.runtime, bool(warnings)) == (expected, warned)


@pytest.mark.parametrize(
    ("since", "host", "networks"),
    [
        ((1, 44), {}, ("a", "b")),
        ((1, 44), {"Type": "bind", "BindOptions": {"ReadOnlyForceRecursive": True}}, ("a",)),
        ((1, 45), {"Type": "volume", "VolumeOptions": {"Subpath": "a"}}, ()),
        ((1, 48), {"Type": "image"}, ()),
    ],
)
def test_options_newer_than_the_api_version_are_rejected(
    since: tuple[int, int], host: dict[str, Any], networks: tuple[str, ...]
) -> None:
    parsed = convert_json_object({"Mounts": [host] if host else []}, HostConfig)
    networking = NetworkingConfig(endpoints_config=dict.fromkeys(networks))
    check_api_version_support({API_VERSION_KEY: since}, parsed, networking)  # type: ignore[arg-type]
    with pytest.raises(InvalidArgument, match=r"(needs|requires) API v1\.4"):
        check_api_version_support({API_VERSION_KEY: (1, since[1] - 1)}, parsed, networking)  # type: ignore[arg-type]
