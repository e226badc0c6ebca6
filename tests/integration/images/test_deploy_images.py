"""Tests how the daemon resolves a compose project's images and authorizes tasks, against a registry that records its requests."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from aiohttp import web
from msgspec.structs import replace

from common.compose.images import UNBUILT_DIGEST
from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.errors import Forbidden, Unavailable
from common.model import Deployment, PinnedImage, Task
from common.model.container import HostConfig
from common.model.shared import Mount, Platform
from common.protocol.wire import ServiceCredentials
from common.settings import DaemonSettings
from common.text.image_reference import parse_reference
from tests.harness.image_store import image_store
from tests.harness.images import layer
from tests.harness.registry import OCI, FakeRegistry
from tests.harness.tasks import make_assignments, task
from worker.agent.images.image_access import authorize_task_images
from worker.api.projects.cluster_images import ClusterImageLookup
from worker.api.projects.images import describe_bypassed_builds, pin_deployment_images
from worker.engine.container.container import SERVICE_LABEL
from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials, encode_auth_header
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore

CREDENTIALS = RegistryCredentials(username="me", password="right")


class LimitedRegistry(FakeRegistry):
    """Rejects the manifest requests whose method is in `limited`, for longer than clients wait."""

    limited: tuple[str, ...] = ()

    async def _manifest(self, request: web.Request) -> web.StreamResponse:
        if request.method in self.limited:
            return web.Response(status=429, headers={"Retry-After": "3600"})
        return await super()._manifest(request)

    def manifest_requests(self) -> list[str]:
        return [method for method, path, _ in self.requests if "/manifests/" in path]

    def index(self, tag: str, **contents: bytes) -> str:
        """Publish an index with one image for each architecture, and return its digest."""
        entries = [
            self.image(name, [layer({"file": data})], pack="", architecture=name, Volumes={"/data": {}})
            | {"platform": {"os": "linux", "architecture": name}}
            for name, data in contents.items()
        ]
        return str(self.manifest(tag, f"{OCI}index.v1+json", {"manifests": entries})["digest"])


class Node:
    """Combines a real image store and registry client with a fake manager, whose only other node is an x86 machine."""

    def __init__(self, registry: LimitedRegistry, store: LocalImageStore) -> None:
        self.registry = registry
        self.store = store
        self.image = f"{registry.host}/app:1"
        self.deployed = ""  # the image of the service shop_web
        self.volumes: dict[str, Any] = {}
        self.cluster_credentials: dict[str, str] = {}
        self.other_node_response: Any = {"Present": False}
        self.restart()

    def restart(self) -> None:
        settings = DaemonSettings(root=Path("/nowhere"), insecure_registries=[self.registry.host])
        self.distribution = RegistryOperations(settings, self.store)

    async def get(self, path: str, default: Any, **_: str) -> Any:
        spec = {"Name": "shop_web", "TaskTemplate": {"ContainerSpec": {"Image": self.deployed}}}
        return {
            "/services": [{"ID": "s1", "Spec": spec}] if self.deployed else [],
            "/tasks": [{"NodeID": "n1"}],
            "/nodes": [{"ID": "n1", "Description": {"Platform": {"OS": "linux", "Architecture": "x86_64"}}}],
        }[path]

    async def call(self, *_: str) -> bytes:
        return b"[]"

    async def get_json_from_nodes(self, *_: object) -> list[tuple[None, Any]]:
        return [(None, self.other_node_response)]

    async def resolve(self, given: PinnedImage | None = None, **settings: Any) -> Deployment:
        service = {"image": self.image, "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}}, **settings}
        deployment = Deployment(
            project={"services": {"web": service}, "volumes": self.volumes}, images={"web": given} if given else {}
        )
        fake: Any = self
        lookup = ClusterImageLookup("shop", self.store, fake, fake)
        return await pin_deployment_images(self.distribution, deployment, {}, self.cluster_credentials, lookup)

    async def pin(self, given: PinnedImage | None = None, **settings: Any) -> PinnedImage:
        return (await self.resolve(given, **settings)).images.get("web", PinnedImage())

    async def pull(self, credentials: RegistryCredentials = ANONYMOUS) -> None:
        await self.distribution.pull_quietly(parse_reference(self.image), credentials)

    async def authorize(self, task: Task, *containers: Any, credentials: RegistryCredentials = ANONYMOUS) -> None:
        accounts = {task.service_id: ServiceCredentials(id=task.service_id, header=encode_auth_header(credentials))}
        assignments = make_assignments(task, accounts=accounts)
        await authorize_task_images(self.store, self.distribution, task, assignments, lambda: containers)


@asynccontextmanager
async def running_node() -> AsyncIterator[Node]:
    registry = LimitedRegistry()
    async with registry.serve(), image_store() as store:
        yield Node(registry, store)


def confined_task(stack: str, **spec: Any) -> Task:
    return replace(task(**spec), confined=True, service_id=f"{stack}-id", service_annotations={STACK_LABEL: stack})


async def test_image_that_exists_nowhere_is_rejected_with_the_remedy() -> None:
    async with running_node() as node:
        for policy in ("always", "missing"):
            assert (await node.pin(pull_policy=policy)).error.endswith("correct the name, or push the image")
        assert "its pull policy is never" in (await node.pin(pull_policy="never")).error
        assert (await node.pin(image=f"{node.image}@{UNBUILT_DIGEST}")).error
        assert not (await node.pin(deploy={})).error, "`stack deploy` keeps Swarm's behavior"

        node.registry.index("1", amd64=b"")
        assert await node.pin(pull_policy="missing") == PinnedImage()
        mount = {"type": "image", "source": f"{node.image}-typo", "target": "/a"}
        assert (await node.pin(volumes=[mount])).error.startswith(f"mounted image {node.image}-typo is not on any node")

        node.registry.token = "secret"
        error = (await node.pin()).error
        assert f"`shoal login {node.registry.host}`" in error
        assert "docker login" not in error


@pytest.mark.parametrize("response", [{"Present": True}, Unavailable("no response")])
async def test_image_that_another_node_may_have_is_accepted(response: object) -> None:
    async with running_node() as node:
        node.other_node_response = response
        assert await node.pin() == PinnedImage()


async def test_image_volumes_are_downloaded_once_and_only_for_a_replicated_stack() -> None:
    async with running_node() as node:
        digest = node.registry.index("1", amd64=b"", arm64=b"")
        assert (await node.resolve()).image_volumes == {}

        node.volumes = {"data": {"x-shoal": {"copies": 1}}}
        node.registry.limited = ("GET",)
        limited = await node.resolve()
        assert (limited.images["web"].digest, limited.image_volumes) == (digest, {})

        for methods in ((), ("GET",)):
            node.registry.limited = methods
            assert (await node.resolve()).image_volumes == {"web": ["/data"]}

        node.registry.limited = ()
        node.volumes = {}
        await node.pull()
        assert (await node.resolve()).image_volumes == {"web": ["/data"]}


@pytest.mark.parametrize("location", ["http://127.0.0.1:bad/", "http://["])
async def test_invalid_redirect_of_the_volume_query_does_not_fail_a_deploy(location: str) -> None:
    def redirect(request: web.Request, _: bytes) -> web.Response | None:
        return web.Response(status=307, headers={"Location": location}) if "/blobs/" in request.path else None

    async with running_node() as node:
        digest = node.registry.index("1", amd64=b"", arm64=b"")
        node.volumes = {"data": {"x-shoal": {"copies": 1}}}
        node.registry.faults.append(redirect)
        assert (await node.pin()).digest == digest


async def test_unchanged_image_causes_no_manifest_download_even_after_a_restart() -> None:
    async with running_node() as node:
        digest = node.registry.index("1", amd64=b"", arm64=b"")
        assert (await node.pin()).digest == (await node.pin()).digest == digest
        assert node.registry.manifest_requests() == ["HEAD", "GET", "HEAD"]

        node.deployed = f"{node.image}@{digest}"
        node.restart()
        node.registry.requests.clear()
        assert (await node.pin()).digest == digest
        assert node.registry.manifest_requests() == ["HEAD"]


@pytest.mark.parametrize("limited", [("GET",), ("GET", "HEAD")])
async def test_rate_limit_keeps_a_deployed_image_and_rejects_a_new_one(limited: tuple[str, ...]) -> None:
    async with running_node() as node:
        node.deployed = f"{node.image}@{node.registry.index('1', amd64=b'old')}"
        node.registry.index("1", amd64=b"new")
        node.registry.index("2", amd64=b"newer")
        node.registry.limited = limited
        deployment = await node.resolve()
        assert deployment.images == {}
        assert deployment.notes[0].startswith(f"service web keeps its image: cannot check {node.image}: ")
        assert "rate limit" in (await node.pin(image=f"{node.registry.host}/app:2")).error


async def test_service_gets_a_new_index_only_if_the_image_of_its_platform_changed() -> None:
    async with running_node() as node:
        old = node.registry.index("1", amd64=b"1", arm64=b"1")
        node.deployed = f"{node.image}@{old}"
        other_platform = node.registry.index("1", amd64=b"1", arm64=b"2")
        assert (await node.pin()).digest == old

        own_platform = node.registry.index("1", amd64=b"2", arm64=b"2")
        assert (await node.pin()).digest == own_platform

        node.registry.index("1", amd64=b"1", arm64=b"2")
        del node.registry.manifests[old]
        assert (await node.pin()).digest == other_platform, "other nodes could no longer pull the deployed index"


@pytest.mark.parametrize(("token", "own_tags"), [("", []), ("secret", ["web"])])
async def test_moved_tag_is_the_users_own_only_if_it_refuses_anonymous_pulls(token: str, own_tags: list[str]) -> None:
    async with running_node() as node:
        node.registry.token = token
        node.cluster_credentials = {node.registry.host: encode_auth_header(CREDENTIALS)}
        node.deployed = f"{node.image}@{node.registry.index('1', amd64=b'old')}"
        assert (await node.resolve()).own_tags == [], "an unchanged tag needs no anonymous query"

        node.registry.index("1", amd64=b"new")
        assert (await node.resolve()).own_tags == own_tags
        node.deployed = ""  # as after `down`
        assert (await node.resolve()).own_tags == own_tags


async def test_failed_anonymous_query_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_node() as node:
        resolve_digest = node.distribution.resolve_digest

        async def fail_if_anonymous(reference: Any, credentials: RegistryCredentials) -> Any:
            if credentials == ANONYMOUS:
                raise Unavailable("rate limit")
            return await resolve_digest(reference, credentials)

        monkeypatch.setattr(node.distribution, "resolve_digest", fail_if_anonymous)
        node.cluster_credentials = {node.registry.host: encode_auth_header(CREDENTIALS)}
        node.registry.index("1", amd64=b"new")
        deployment = await node.resolve()
        assert deployment.own_tags == []
        assert deployment.notes[-1].endswith("do not follow its tag: rate limit")


async def test_built_image_gets_its_platform() -> None:
    async with running_node() as node:
        given = PinnedImage(digest=node.registry.image("1", [layer({"a": b""})], architecture="s390x")["digest"])
        expected = replace(given, platforms=[Platform(os="linux", architecture="s390x")])
        assert await node.pin(given) == expected

        await node.pull()
        node.registry.requests.clear()
        assert await node.pin(given) == expected
        assert not node.registry.requests


async def test_stack_proves_access_to_a_cached_private_image_once() -> None:
    async with running_node() as node:
        node.registry.image("1", [layer({"a": b""})])
        node.registry.token = "secret"
        await node.pull(CREDENTIALS)
        await node.authorize(confined_task("bank", image=node.image), credentials=CREDENTIALS)
        await node.authorize(task(image=node.image))  # an admin's service

        node.store.tag(node.store.find(node.image), parse_reference("unowned:1"))
        mounts = [Mount(type="image", source=node.image, target="/a")]
        for spec in ({"image": node.image}, {"image": "unowned:1", "mounts": mounts}):
            with pytest.raises(Forbidden, match=r"has not confirmed this stack's access: pull access denied"):
                await node.authorize(confined_task("shop", **spec))

        node.registry.limited = ("HEAD", "GET")
        await node.authorize(confined_task("bank", image=node.image))
        with pytest.raises(Forbidden, match="rate limit"):
            await node.authorize(confined_task("shop", image=node.image), credentials=CREDENTIALS)


async def test_service_that_ran_a_private_image_before_the_upgrade_keeps_its_access() -> None:
    async with running_node() as node:
        node.registry.image("1", [layer({"a": b""})])
        node.registry.token = "secret"
        await node.pull(CREDENTIALS)
        record = SimpleNamespace(image_id=node.store.find(node.image).id, host=HostConfig())
        container = SimpleNamespace(labels={SERVICE_LABEL: "bank-id"}, record=record)
        await node.authorize(confined_task("bank", image=node.image), container)
        with pytest.raises(Forbidden):
            await node.authorize(confined_task("shop", image=node.image), container)


async def test_image_named_after_another_stack_is_denied_unless_it_is_public() -> None:
    async with running_node() as node:
        node.registry.image("1", [layer({"a": b""})])
        await node.pull()
        node.store.tag(node.store.find(node.image), parse_reference("bank-web:1"))
        node.registry.requests.clear()
        foreign = (node.image, "bank-web:1")
        await node.authorize(replace(confined_task("shop", image=node.image), foreign_images=foreign))
        with pytest.raises(Forbidden, match="belongs to another stack"):
            await node.authorize(replace(confined_task("shop", image="bank-web:1"), foreign_images=foreign))
        assert not node.registry.requests


async def test_published_tag_that_wins_over_a_local_build_is_reported() -> None:
    async with running_node() as node:
        fake: Any = node
        lookup = ClusterImageLookup("shop", node.store, fake, fake)

        async def list_notes(**settings: str) -> list[str]:
            return [*describe_bypassed_builds(await node.resolve(**settings), lookup)]

        node.registry.index("1", amd64=b"published", arm64=b"published")
        assert await list_notes() == []
        await node.pull()
        assert await list_notes() == []

        node.registry.index("2", amd64=b"built", arm64=b"built")
        built = parse_reference(f"{node.registry.host}/app:2")
        await node.distribution.pull_quietly(built, ANONYMOUS)
        node.image = f"{node.registry.host}/copy:1"
        node.store.tag(node.store.find(str(built)), parse_reference(node.image))
        (note,) = await list_notes()
        assert note.endswith("to run the build, set `pull_policy: missing`")
        assert await list_notes(pull_policy="missing") == []
        assert await list_notes(pull_policy="always") == []
