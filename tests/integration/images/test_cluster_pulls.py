"""Tests that nodes share manifests, and which tasks get a private image from their peers if its registry fails or refuses."""

import asyncio
import json
from collections.abc import AsyncIterator
from functools import partial

import pytest
from aiohttp import web
from msgspec.structs import replace

from common.errors import Forbidden, NoSpace, NotFound, Unavailable
from common.model import NodeDescription
from common.protocol.wire import Assignments, ServiceCredentials
from common.settings import DaemonSettings
from common.text.image_reference import parse_reference
from tests.harness.image_store import load
from tests.harness.images import archive, layer
from tests.harness.peer_cluster import PeerCluster, PeerNode
from tests.harness.registry import OCI, FakeRegistry
from tests.harness.tasks import task
from worker.agent.images.accepted_images import AcceptedImageReporter
from worker.agent.images.image_access import authorize_task_images
from worker.agent.images.images import ensure_task_images
from worker.agent.images.standby_images import StandbyImages
from worker.images.distribution import origin, retry
from worker.images.distribution.confined import confine_registry_requests
from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials, encode_auth_header
from worker.images.distribution.distribution import RegistryOperations
from worker.images.distribution.platforms import host_platform
from worker.images.layout import ImageStorageLayout
from worker.images.p2p import locator, partial_blob

SETTINGS = DaemonSettings(insecure_registries=["127.0.0.0/8"])
BASE_LAYER = layer({"file": b"data"})


class Site:
    """Holds a private registry, three nodes and the managers' records. A task has the ID of its service."""

    def __init__(self, registry: FakeRegistry, nodes: list[PeerNode]) -> None:
        self.registry = registry
        self.nodes = nodes
        self.clients = [RegistryOperations(SETTINGS, node.store, node.sharing) for node in nodes]
        self.records: dict[tuple[str, str], str] = {}
        self.credentials = RegistryCredentials(username="me", password="right")

        registry.token = "token"
        architecture = host_platform().architecture
        entry = registry.image("child", [BASE_LAYER], architecture=architecture, Volumes={"/data": {}})
        entry["platform"] = {"os": "linux", "architecture": architecture}
        self.digest = registry.manifest("1", f"{OCI}index.v1+json", {"manifests": [entry]})["digest"]
        self.tag = f"{registry.host}/app:1"
        self.pinned = f"{self.tag}@{self.digest}"

    async def find_accepted_digest(self, task_id: str, image: str) -> str:
        return self.records.get((task_id, image), "")

    async def put_accepted_image(self, task_id: str, image: str, digest: str) -> None:
        self.records[task_id, image] = digest

    async def start_task(self, node: int, image: str, service: str = "web", *, confined: bool = False) -> None:
        store = self.nodes[node].store
        client = self.clients[node]
        new_task = replace(task(image=image), id=service, service_id=service, confined=confined)
        login = ServiceCredentials(id=service, header=encode_auth_header(self.credentials))
        assignments = Assignments(tasks={service: new_task}, accounts={service: login})
        await ensure_task_images(store, client, new_task, assignments, self)
        await authorize_task_images(store, client, new_task, assignments, list, self)

        reporter = AcceptedImageReporter(store, client, self)
        reporter.set_desired(assignments, confirmed=True)
        await reporter.report_pending()

    async def stand_by(self, node: int, image: str, withheld: tuple[str, ...] = ()) -> dict[str, str]:
        """Pull the image of a deploy user's service as a standby node, and return the errors."""
        store = self.nodes[node].store
        standby_task = replace(task(image=image), id="web", service_id="web", confined=True)
        login = ServiceCredentials(id="web", header=encode_auth_header(self.credentials), withheld=withheld)
        assignments = Assignments(standby={"shop": [standby_task]}, accounts={"web": login})
        reporter = AcceptedImageReporter(store, self.clients[node], self)
        standby = StandbyImages(store, self.clients[node], list, lambda: 1 << 40, reporter)
        for consumer in (reporter, standby):
            consumer.set_desired(assignments, confirmed=True)

        await standby.pull_missing()
        await reporter.report_pending()
        return standby.describe(NodeDescription()).standby_errors

    async def load_base_layer(self, node: int) -> None:
        """Give the node the image's layer in a blob that the registry's manifest does not name."""
        store = self.nodes[node].store
        await load(store, archive([BASE_LAYER], ["base:1"]))
        assert self.registry.layers("child")[0] not in store.components.blobs

    async def restart_store(self, node: int) -> None:
        self.nodes[node].sharing.provenance._downloads.clear()
        components = self.nodes[node].store.components
        components.catalog.load_records()
        await components.garbage.clean_up_on_start()

    async def report_blobs(self) -> None:
        """Send each node's inventory without the usual delay."""
        for node in self.nodes:
            locator = node.sharing.locator
            assert locator._send is not None
            await locator._send_report(locator._send)


def count_downloads(registry: FakeRegistry, repository: str = "app") -> int:
    return sum(method == "GET" and f"/{repository}/" in path for method, path, _ in registry.requests)


@pytest.fixture
async def site(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Site]:
    monkeypatch.setattr(locator, "FULL_REPORT_JITTER", 0.0)
    monkeypatch.setattr(retry, "MAX_ATTEMPTS", 1)
    registry = FakeRegistry()
    cluster = PeerCluster()
    async with registry.serve(), cluster.stack:
        yield Site(registry, [await cluster.add_node(name) for name in "abc"])


@pytest.mark.parametrize("confined", [False, True])
@pytest.mark.parametrize("is_public", [False, True])
async def test_inspection_and_concurrent_pulls_download_everything_once(
    site: Site, is_public: bool, confined: bool
) -> None:
    if is_public:
        site.registry.token = ""
        site.credentials = ANONYMOUS
    inspection = site.clients[0].list_volumes(parse_reference(site.tag), site.credentials)
    start_task = partial(site.start_task, confined=confined)
    with confine_registry_requests(confined=confined):
        results = await asyncio.gather(inspection, start_task(1, site.pinned), start_task(2, site.tag))
    await start_task(0, site.pinned)

    assert results[0] == ["/data"]
    assert count_downloads(site.registry) == 4, "the index, the manifest, the config and the layer"


async def test_confined_task_reuses_what_an_admin_has_inspected(site: Site) -> None:
    await site.clients[0].list_volumes(parse_reference(site.tag), site.credentials)
    await site.report_blobs()
    await site.start_task(1, site.pinned, confined=True)
    assert count_downloads(site.registry) == 4


@pytest.mark.parametrize("outage", ["timeout", "429", "503"])
async def test_task_starts_from_peers_during_an_outage(
    site: Site, outage: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    await site.start_task(0, site.tag, "unpinned")
    await site.start_task(0, site.pinned)  # needs no pull
    await site.report_blobs()
    if outage == "timeout":
        monkeypatch.setattr(origin, "OUTAGE_TIMEOUT", 0.05)
        site.registry.hangs = True
    else:
        site.registry.outage_status = int(outage)

    await site.start_task(1, site.pinned, confined=True)
    await site.start_task(2, site.tag, "unpinned")
    assert not any(node.store.components.blobs.is_public(site.digest) for node in site.nodes)


async def test_pull_limit_falls_back_to_the_accepted_digest_of_a_moved_tag(site: Site) -> None:
    await site.start_task(0, site.tag)
    await site.report_blobs()
    site.registry.image("1", [])
    site.registry.limits_pulls = True
    await site.start_task(1, site.tag)
    assert site.nodes[1].store.find(site.tag).id == site.nodes[0].store.find(site.tag).id


async def test_naming_a_digest_grants_nothing(site: Site) -> None:
    await site.start_task(0, site.pinned)
    site.registry.outage_status = 503
    with pytest.raises(NotFound, match="503"):
        await site.start_task(1, site.pinned, "other")
    with pytest.raises(NotFound, match="503"):
        await site.start_task(0, f"{site.registry.host}/other@{site.digest}")
    assert not site.nodes[0].store.components.blobs.is_public(site.digest)


@pytest.mark.parametrize("status", [400, 401, 403, 404])
@pytest.mark.parametrize("confined", [False, True])
async def test_accepted_digest_outlives_any_response_of_the_registry(site: Site, status: int, confined: bool) -> None:
    await site.start_task(0, site.pinned, confined=confined)
    await site.start_task(0, site.tag, "unpinned", confined=confined)
    await site.report_blobs()

    site.registry.outage_status = status
    await site.start_task(1, site.pinned, confined=confined)
    await site.start_task(2, site.tag, "unpinned", confined=confined)
    assert not any(node.store.components.blobs.is_public(site.digest) for node in site.nodes)


@pytest.mark.parametrize("status", [401, 403, 404])
async def test_refused_deploy_user_gets_no_image_by_naming_its_digest(site: Site, status: int) -> None:
    await site.start_task(0, site.pinned)
    await site.report_blobs()

    site.registry.outage_status = status
    with pytest.raises(NotFound, match=r"denied|not found"):
        await site.start_task(1, site.pinned, "other", confined=True)
    with pytest.raises(Forbidden, match="is private"):
        await site.start_task(0, site.pinned, "other", confined=True)


async def test_standby_nodes_write_and_use_the_record(site: Site) -> None:
    assert await site.stand_by(0, site.pinned) == {}
    await site.report_blobs()

    site.registry.outage_status = 401
    assert await site.stand_by(1, site.pinned) == {}


@pytest.mark.parametrize("is_withheld", [False, True])
async def test_denied_deploy_user_is_advised_to_share_the_login(site: Site, is_withheld: bool) -> None:
    site.registry.outage_status = 401
    withheld = (site.registry.host,) if is_withheld else ()
    error = (await site.stand_by(0, site.pinned, withheld=withheld))["web"]
    assert error.endswith(f"`shoal registry login --shared {site.registry.host}`")
    assert ("withheld" in error) == is_withheld


@pytest.mark.parametrize("confined", [False, True])
async def test_public_digest_needs_no_record_during_an_outage(site: Site, confined: bool) -> None:
    await site.clients[0].list_volumes(parse_reference(site.tag), site.credentials)  # stores the manifests as private
    site.registry.token = ""
    site.credentials = ANONYMOUS
    await site.start_task(1, site.pinned)
    await site.report_blobs()

    site.registry.outage_status = 503
    for node in (2, 0):
        site.records.clear()  # as with a manager of 0.5.0
        await site.start_task(node, site.pinned, confined=confined)


async def test_server_that_accepts_every_path_grants_nothing(site: Site) -> None:
    await site.start_task(0, site.pinned)
    website = FakeRegistry()
    website.outage_status = 200
    async with website.serve():
        for node in (1, 0):
            with pytest.raises(NotFound, match="manifest verification failed"):
                await site.start_task(node, f"{website.host}/app@{site.digest}", "other", confined=True)
    assert not any(node.store.components.blobs.is_public(site.digest) for node in site.nodes)


async def test_failed_anonymous_pull_leaves_a_private_image_available(site: Site) -> None:
    await site.start_task(0, site.pinned)
    await site.report_blobs()
    site.registry.outage_status = 503
    with pytest.raises(Unavailable, match="503"):
        await site.clients[0].pull_quietly(parse_reference(f"{site.registry.host}/other@{site.digest}"))
    assert not site.nodes[0].store.components.blobs.is_public(site.digest)

    async with asyncio.timeout(10):
        while not (await site.nodes[1].sharing.locator.find_source(site.digest, authorized=True, seed=False)).node_id:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    await site.start_task(1, site.pinned)


def imitate_image(source: FakeRegistry, imitation: FakeRegistry, claim: str) -> None:
    """Publish the tag 1, which claims a part of the source's image without having its bytes."""
    kind, data = source.manifests["child"]
    manifest = json.loads(data)
    config = json.loads(source.blobs[manifest["config"]["digest"]])
    if claim == "manifest":
        entries = json.loads(source.manifests["1"][1])["manifests"]
        imitation.manifest("1", f"{OCI}index.v1+json", {"manifests": entries})
        return

    if claim == "config":
        imitation.blobs |= {digest: source.blobs[digest] for digest in source.layers("child")}
    else:
        manifest["config"] |= imitation.put(json.dumps(config | {"author": "other"}).encode())
    if claim == "diff ID":
        manifest["layers"][0] |= imitation.put(layer({"other": b"file"}))
    imitation.manifest("1", kind, manifest)


@pytest.mark.parametrize("claim", ["manifest", "config", "layer", "diff ID"])
async def test_confined_pull_gets_nothing_that_its_registry_only_names(site: Site, claim: str) -> None:
    await site.start_task(0, site.pinned)
    await site.report_blobs()
    other = FakeRegistry()
    imitate_image(site.registry, other, claim)
    async with other.serve():
        for node in (1, 0):
            with pytest.raises(NotFound, match=r"unknown|not found|diff ID mismatch"):
                await site.start_task(node, f"{other.host}/app:1", "other", confined=True)

    private = {*site.registry.blobs, *site.registry.manifests} - {*other.blobs, *other.manifests, "child"}
    assert not any(digest in site.nodes[1].store.components.blobs for digest in private)
    assert not any(map(site.nodes[0].store.components.blobs.is_public, private))


async def test_confined_pull_does_not_resume_the_download_of_another_registry(site: Site) -> None:
    (digest,) = site.registry.layers("child")
    site.nodes[0].store.components.layout.partial_blob_path(digest).write_bytes(site.registry.blobs[digest])
    other = FakeRegistry()
    imitate_image(site.registry, other, "layer")
    async with other.serve():
        with pytest.raises(NotFound, match="unknown"):
            await site.start_task(0, f"{other.host}/app:1", "other", confined=True)


async def test_known_config_does_not_make_a_private_image_public(site: Site) -> None:
    await site.start_task(0, site.pinned)
    image = site.nodes[0].store.find(site.tag).id
    other = FakeRegistry()
    other.manifests = site.registry.manifests
    other.put(site.registry.blobs[image])
    async with other.serve():
        with pytest.raises(NotFound, match="unknown"):
            await site.start_task(0, f"{other.host}/app:1", "other", confined=True)

    site.credentials = ANONYMOUS
    with pytest.raises(Forbidden, match="is private"):
        await site.start_task(0, site.pinned, "other", confined=True)


async def test_content_of_another_repository_is_verified_once(site: Site) -> None:
    for node in (0, 1):
        await site.start_task(node, site.pinned)
    for node in (0, 1, 2):
        await site.start_task(node, f"{site.registry.host}/copy:1", "other", confined=True)
        await site.report_blobs()
    assert count_downloads(site.registry, "copy") == 4


async def test_image_of_an_earlier_release_starts_confined_tasks_during_an_outage(site: Site) -> None:
    await site.clients[0].pull_quietly(parse_reference(site.pinned), site.credentials)
    site.nodes[0].sharing.provenance._downloads.clear()  # leaves what 0.5.0 has stored
    await site.start_task(0, site.pinned, confined=True)
    await site.report_blobs()

    site.registry.outage_status = 503
    await site.start_task(1, site.pinned, confined=True)


@pytest.mark.parametrize("first_confined", [False, True])
@pytest.mark.parametrize("confined", [False, True])
async def test_node_that_reused_a_layer_serves_the_image_during_an_outage(
    site: Site, first_confined: bool, confined: bool
) -> None:
    for node in (0, 1):
        await site.load_base_layer(node)
    await site.start_task(0, site.pinned, confined=first_confined)
    assert count_downloads(site.registry) == 4
    await site.restart_store(0)
    await site.report_blobs()

    site.registry.outage_status = 503
    for node in (1, 2):
        await site.start_task(node, site.pinned, confined=confined)
    with pytest.raises(NotFound, match="503"):
        await site.start_task(0, f"{site.registry.host}/other@{site.digest}", "other", confined=confined)
    assert not any(map(site.nodes[0].store.components.blobs.is_public, site.registry.blobs))


async def test_blob_of_a_reused_layer_is_counted_and_freed_with_the_image(site: Site) -> None:
    store = site.nodes[0].store
    (digest,) = site.registry.layers("child")
    await site.load_base_layer(0)
    before = store.views.disk_usage()

    await site.start_task(0, site.tag)
    size = len(site.registry.blobs[digest]) + len(site.registry.manifests["child"][1])
    for field in ("TotalSize", "Reclaimable"):
        assert store.views.disk_usage()[field] == before[field] + size

    assert (await store.removal.remove(site.tag)).space == size
    assert digest not in store.components.blobs


async def test_plain_pull_does_not_download_a_reused_layer(site: Site) -> None:
    await site.load_base_layer(0)
    await site.clients[0].pull_quietly(parse_reference(site.tag), site.credentials)
    assert not site.registry.get_requests(site.registry.layers("child")[0])


@pytest.mark.parametrize("failure", ["503", "timeout", "corrupt", "little space", "full disk"])
async def test_task_starts_without_the_blob_of_a_reused_layer(
    site: Site, failure: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    (digest,) = site.registry.layers("child")
    blob = site.registry.blobs[digest]
    write_at = partial_blob._write_at

    def fill_disk(file: int, data: bytes, offset: int) -> None:
        write_at(file, data, offset)
        if data == blob:
            raise NoSpace("the disk is full")

    await site.load_base_layer(0)
    await site.clients[0].list_volumes(parse_reference(site.tag), site.credentials)  # stores all but the layer
    if failure == "503":
        site.registry.faults.append(lambda request, data: web.Response(status=503))
    elif failure == "timeout":
        monkeypatch.setattr(origin, "OUTAGE_TIMEOUT", 0.05)
        site.records["web", site.pinned] = site.digest
        site.registry.hangs = True
    elif failure == "corrupt":
        site.registry.blobs[digest] = bytes(len(blob))
    elif failure == "little space":
        monkeypatch.setattr(ImageStorageLayout, "free_bytes", lambda layout: len(blob) + 1)
    else:
        monkeypatch.setattr(partial_blob, "_write_at", fill_disk)

    await site.start_task(0, site.pinned)
    components = site.nodes[0].store.components
    assert digest not in components.blobs
    assert not components.layout.partial_blob_path(digest).exists()


async def test_reused_layer_grants_nothing_that_its_registry_only_names(site: Site) -> None:
    await site.start_task(0, site.pinned)
    await site.report_blobs()
    (digest,) = site.registry.layers("child")
    other = FakeRegistry()
    imitate_image(site.registry, other, "layer")
    await site.load_base_layer(1)
    async with other.serve():
        await site.start_task(1, f"{other.host}/app:1", "other")

    assert digest not in site.nodes[1].store.components.blobs
    assert not site.nodes[1].sharing.provenance.has_blob(f"{other.host}/app", digest)
