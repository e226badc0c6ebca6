"""Tests the API for the cluster and its nodes, networks, secrets and configs."""

import asyncio
import base64
from datetime import UTC, datetime
from typing import Any

import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.model import (
    Cluster,
    Network,
    Node,
    Secret,
    Service,
    WebCertificate,
    WebCertificateSpec,
)
from common.model.node import ManagerStatus, NodeStatus
from manager.api.status.events import events_for_store_change
from manager.state.vault import Vault
from manager.store.base import ObjectChange, PutObject
from tests.harness.wait import eventually
from tests.unit.manager.api.api import NODE, Api

SECRET = base64.b64encode(b"top secret").decode()


def service_referencing(kind: str, id: str) -> dict[str, Any]:
    reference = {f"{kind}ID": id, f"{kind}Name": "it", "File": {"Name": "it"}}
    return {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "busybox", f"{kind}s": [reference]}}}


async def test_implicit_cluster_exists_and_can_be_initialized_once(manager: Api) -> None:
    before = await manager.get("/swarm")
    assert await manager.post("/swarm/init", {"ListenAddr": "0.0.0.0:2377", "Spec": {}}) == NODE
    after = await manager.get("/swarm")
    assert after["ID"] == before["ID"]
    assert after["JoinTokens"] != before["JoinTokens"]
    status, message = await manager.expect_error("POST", "/swarm/init", {})
    assert status == 503
    assert message.startswith("This node is already part of a swarm.")


async def test_address_pool_contained_in_another_is_not_listed(manager: Api) -> None:
    """Additional daemons on the same host start with a subrange of the default pool."""
    (cluster,) = manager.store.view().all(Cluster)
    pools = ["10.16.0.0/20", "10.0.0.0/8", "172.20.0.0/16"]
    await manager.store.commit([PutObject(replace(cluster, default_addr_pool=pools))])
    assert (await manager.get("/swarm"))["DefaultAddrPool"] == pools[1:]


async def test_leave_resets_cluster_state(manager: Api) -> None:
    await manager.post("/swarm/init", {})
    await manager.post("/secrets/create", {"Name": "it", "Data": SECRET})
    await manager.post("/services/create", {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}})
    await manager.settle()
    await manager.post("/swarm/leave", None)
    await manager.settle()
    view = manager.store.view()
    assert (view.count(Service), view.count(Secret), view.count(Node)) == (0, 0, 1)
    assert [n.spec.name for n in view.all(Network) if n.spec.driver == "overlay"] == ["ingress"]
    assert await manager.post("/swarm/init", {}) == NODE


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ({"DefaultAddrPool": ["10.0.0.0"], "SubnetSize": 30}, "invalid subnet size"),
        ({"DefaultAddrPool": ["x"]}, "invalid default address pool"),
        ({"DataPathPort": 80}, "invalid data path port 80"),
        ({"Availability": "lazy"}, "invalid Availability"),
        ({"Spec": {"Name": "other"}}, "swarm spec must be named"),
        ({"Spec": {"Raft": {"SnapshotInterval": -1}}}, "Spec.Raft.SnapshotInterval: -1 is out of range (0 to"),
        ({"Spec": {"Raft": {"ElectionTick": 3}}}, "omit ElectionTick and HeartbeatTick"),
        ({"Spec": {"TaskDefaults": {"LogDriver": {"Name": "syslog"}}}}, "service create --log-driver"),
    ],
)
async def test_a_bad_init_is_refused(manager: Api, body: dict[str, Any], expected: str) -> None:
    status, message = await manager.expect_error("POST", "/swarm/init", body)
    assert status == 400
    assert expected in message


async def test_cluster_update_requires_current_version(manager: Api) -> None:
    await manager.post("/swarm/init", {})
    swarm = await manager.get("/swarm")
    version = str(swarm["Version"]["Index"])
    spec = {"Name": "default", "Orchestration": {"TaskHistoryRetentionLimit": 2}}
    await manager.post("/swarm/update", spec, version=version, rotateWorkerToken="true")
    after = await manager.get("/swarm")
    assert after["Spec"]["Orchestration"]["TaskHistoryRetentionLimit"] == 2
    assert after["JoinTokens"]["Worker"] != swarm["JoinTokens"]["Worker"]
    assert after["JoinTokens"]["Manager"] == swarm["JoinTokens"]["Manager"]
    assert await manager.expect_error("POST", "/swarm/update", spec, version=version) == (409, "update out of sequence")


async def test_autolock_is_rejected_before_swarm_init(manager: Api) -> None:
    spec, version = {"EncryptionConfig": {"AutoLockManagers": True}}, (await manager.get("/swarm"))["Version"]["Index"]
    status, message = await manager.expect_error("POST", "/swarm/update", spec, version=str(version))
    assert status == 406
    assert "run `shoal swarm init --autolock`" in message
    assert await manager.get("/swarm/unlockkey") == {"UnlockKey": ""}


async def test_swarm_info_describes_the_cluster(manager: Api) -> None:
    info = await manager.get("/shoal/v1/swarm-info")
    assert (info["LocalNodeState"], info["ControlAvailable"], info["Nodes"], info["Managers"]) == ("active", True, 1, 1)
    assert "JoinTokens" not in info["Cluster"]


async def test_node_can_be_updated_but_last_manager_not_demoted_or_removed(manager: Api) -> None:
    node = (await manager.get("/nodes"))[0]
    assert (await manager.get("/nodes/self"))["ID"] == node["ID"] == NODE
    spec = node["Spec"] | {"Labels": {"zone": "a"}, "Availability": "drain"}
    await manager.post(f"/nodes/{NODE}/update", spec, version=str(node["Version"]["Index"]))
    assert (await manager.get(f"/nodes/{NODE}"))["Spec"] == spec
    assert await manager.get("/nodes", filters='{"node.label":["zone=b"]}') == []
    assert len(await manager.get("/nodes", filters='{"role":["manager"],"membership":["accepted"]}')) == 1
    assert (await manager.expect_error("GET", "/nodes", filters='{"role":["boss"]}'))[0] == 400
    version = str((await manager.get(f"/nodes/{NODE}"))["Version"]["Index"])
    demoted = await manager.expect_error("POST", f"/nodes/{NODE}/update", spec | {"Role": "worker"}, version=version)
    assert demoted == (400, "attempting to demote the last manager of the swarm")
    assert (await manager.expect_error("DELETE", f"/nodes/{NODE}"))[0] == 400


async def test_node_description_change_does_not_conflict_with_update(manager: Api) -> None:
    node = await manager.get(f"/nodes/{NODE}")
    version, spec = str(node["Version"]["Index"]), node["Spec"]
    stored = manager.store.view().get(Node, NODE)
    assert stored is not None
    await manager.store.commit(
        [PutObject(replace(stored, description=replace(stored.description, hostname="renamed")))]
    )
    await manager.post(f"/nodes/{NODE}/update", spec | {"Availability": "drain"}, version=version)
    stale_update = await manager.expect_error(
        "POST", f"/nodes/{NODE}/update", spec | {"Availability": "pause"}, version=version
    )
    assert stale_update == (409, "update out of sequence")
    assert (await manager.get(f"/nodes/{NODE}"))["Spec"]["Availability"] == "drain"


async def test_secret_is_encrypted_and_never_returned(manager: Api) -> None:
    id = (await manager.post("/secrets/create", {"Name": "it", "Data": SECRET, "Labels": {"a": "b"}}))["ID"]
    inspected = await manager.get("/secrets/it")
    assert inspected["Spec"] == {"Name": "it", "Labels": {"a": "b"}}
    stored = manager.store.view().get(Secret, id)
    assert stored is not None
    assert b"top secret" not in stored.spec.data
    assert manager.vault.unseal_secret(stored).spec.data == b"top secret"


def test_secret_decrypts_only_with_its_own_key_and_id() -> None:
    from common.model import SecretSpec

    vault = Vault(bytes(32))
    sealed = Secret(id="a", spec=SecretSpec(name="it", data=vault.seal("a", b"x")))
    assert vault.unseal_secret(sealed).spec.data == b"x"
    for wrong_vault, secret in ((Vault(bytes(31) + b"x"), sealed), (vault, Secret(id="b", spec=sealed.spec))):
        with pytest.raises(Unavailable, match="failed to decrypt secret it"):
            wrong_vault.unseal_secret(secret)


@pytest.mark.parametrize("kind", ["Secret", "Config"])
async def test_secret_or_config_in_use_cannot_be_removed(manager: Api, kind: str) -> None:
    path = f"/{kind.lower()}s"
    id = (await manager.post(f"{path}/create", {"Name": "it", "Data": SECRET}))["ID"]
    service = (await manager.post("/services/create", service_referencing(kind, id)))["ID"]
    in_use = (400, f"{kind.lower()} 'it' is in use by the following service: web")
    assert await manager.expect_error("DELETE", f"{path}/it") == in_use
    assert (await manager.expect_error("POST", f"{path}/create", {"Name": "it", "Data": SECRET}))[0] == 409
    await manager.call("DELETE", f"/services/{service}")
    assert (await manager.call("DELETE", f"{path}/it"))[0] == 204
    assert await manager.expect_error("GET", f"{path}/it") == (404, f"{kind.lower()} it not found")


@pytest.mark.parametrize("kind", ["secret", "config"])
async def test_only_labels_of_secret_or_config_can_be_updated(manager: Api, kind: str) -> None:
    id = (await manager.post(f"/{kind}s/create", {"Name": "it", "Data": SECRET}))["ID"]
    version = str((await manager.get(f"/{kind}s/{id}"))["Version"]["Index"])
    other = base64.b64encode(b"other").decode()
    for invalid_spec in ({"Name": "new"}, {"Name": "it", "Data": other}):
        status, message = await manager.expect_error("POST", f"/{kind}s/{id}/update", invalid_spec, version=version)
        assert status == 400
        assert message.startswith("only updates to Labels are allowed")
    await manager.post(f"/{kind}s/{id}/update", {"Name": "it", "Labels": {"a": "b"}}, version=version)
    assert (await manager.get(f"/{kind}s/{id}"))["Spec"]["Labels"] == {"a": "b"}


@pytest.mark.parametrize(
    "body",
    [
        {"Name": "", "Data": SECRET},
        {"Name": "-x", "Data": SECRET},
        {"Name": "x", "Data": ""},
        {"Name": "x", "Data": base64.b64encode(bytes(600 * 1024)).decode()},
        {"Name": "x", "Data": "?"},
        {"Name": "x", "Driver": {"Name": "vault"}},
        {"Name": "x", "Data": SECRET, "Templating": {"Name": "other"}},
    ],
)
async def test_bad_secrets_are_refused(manager: Api, body: dict[str, Any]) -> None:
    assert (await manager.expect_error("POST", "/secrets/create", body))[0] == 400


async def test_overlay_gets_subnet_on_create_and_cannot_be_removed_in_use(manager: Api) -> None:
    id = (await manager.post("/networks/create", {"Name": "net", "Driver": "overlay", "Attachable": True}))["Id"]
    inspected = await manager.get("/networks/net")
    assert inspected["IPAM"]["Config"] == [{"Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1"}]
    assert (inspected["Id"], inspected["Scope"], inspected["Attachable"]) == (id, "swarm", True)
    body = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": "net"}]}}
    service = (await manager.post("/services/create", body))["ID"]
    assert (await manager.get(f"/services/{service}"))["Spec"]["TaskTemplate"]["Networks"] == [{"Target": id}]
    assert await manager.expect_error("DELETE", "/networks/net") == (403, f"network {id} is in use by service web")
    await manager.call("DELETE", "/services/web")
    await manager.settle()
    assert (await manager.call("DELETE", "/networks/net"))[0] == 204


@pytest.mark.parametrize(
    ("body", "status", "expected"),
    [
        ({"Name": "ingress", "Driver": "overlay"}, 409, "already exists"),
        ({"Name": "x", "Driver": "bridge"}, 400, "use overlay"),
        ({"Name": "x", "Driver": "overlay", "Ingress": True}, 403, "already has an ingress network"),
        ({"Name": "x", "Driver": "overlay", "Options": {"foo": "1"}}, 400, "unknown overlay network option 'foo'"),
        ({"Name": "x", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.255.0.0/16"}]}}, 409, "Pool overlaps"),
        ({"Name": "x", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "x"}]}}, 400, "invalid subnet 'x'"),
        (
            {"Name": "x", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.9.0.0/24", "Gateway": "10.8.0.1"}]}},
            400,
            "not within subnet",
        ),
        ({"Name": "x", "Driver": "overlay", "IPAM": {"Driver": "other"}}, 400, "IPAM driver 'other'"),
        ({"Name": "x", "Driver": "overlay", "EnableIPv4": False}, 400, "IPv4 or IPv6 must be enabled"),
    ],
)
async def test_bad_networks_are_refused(manager: Api, body: dict[str, Any], status: int, expected: str) -> None:
    rejection = await manager.expect_error("POST", "/networks/create", body)
    assert rejection[0] == status
    assert expected in rejection[1]


async def test_predefined_networks_can_be_referenced_but_are_not_listed(manager: Api) -> None:
    assert [network["Name"] for network in await manager.get("/networks")] == ["ingress"]
    body = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": "host"}]}}
    await manager.post("/services/create", body)
    assert (await manager.expect_error("DELETE", "/networks/host"))[0] == 403


async def test_events_describe_changes(manager: Api) -> None:
    events = manager.store.watch()
    body = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}}
    id = (await manager.post("/services/create", body))["ID"]
    created = [line for changed in (await anext(events)).changes for line in events_for_store_change(changed)]
    assert [(e["Type"], e["Action"], e["Actor"]["ID"]) for e in created] == [("service", "create", id)]
    service = manager.store.view().get(Service, id)
    assert service is not None
    scaled = body | {"Mode": {"Replicated": {"Replicas": 4}}}
    await manager.post(f"/services/{id}/update", scaled, version=str(service.version.index))
    updated = [line for changed in (await anext(events)).changes for line in events_for_store_change(changed)]
    assert updated[0]["Actor"]["Attributes"] == {"name": "web", "replicas.new": "4"}
    assert list(events_for_store_change(ObjectChange(service, service))) == [], (
        "a change without a new spec must not emit an event"
    )
    before = WebCertificate(id="c", spec=WebCertificateSpec(name="a.example"), error="no DNS")
    (renewed,) = events_for_store_change(
        ObjectChange(before, replace(before, chain="pem", not_after=datetime(2030, 1, 2, tzinfo=UTC), error=""))
    )
    assert (renewed["Type"], renewed["Actor"]["Attributes"]) == (
        "certificate",
        {"name": "a.example", "until.new": "2030-01-02", "trouble.new": "", "trouble.old": "no DNS"},
    )


async def test_malformed_requests_get_error_messages(manager: Api) -> None:
    assert await manager.expect_error("GET", "/nothing") == (404, "page not found")
    assert (await manager.expect_error("POST", "/services/create", ["a", "list"]))[0] == 400
    assert (await manager.expect_error("POST", "/services/create", {"Name": 5}))[0] == 400
    assert (await manager.expect_error("DELETE", "/services"))[0] == 405


async def test_cluster_key_rotation_preconditions(manager: Api) -> None:
    async def rotate() -> Any:
        swarm = await manager.get("/swarm")
        query = {"version": str(swarm["Version"]["Index"]), "rotateClusterKey": "true"}
        status, response = await manager.call("POST", "/swarm/update", swarm["Spec"], **query)
        return status, response["message"] if response else ""

    async def report_known_keys(*keys: str) -> None:
        (node,) = manager.store.view().all(Node)
        described = replace(node.description, hostname="one", known_keys=[*keys])
        await manager.store.commit([PutObject(replace(node, description=described))])

    await manager.post("/swarm/init", {})
    await report_known_keys()
    status, message = await rotate()
    assert (status, message.partition(". ")[0]) == (
        409,
        "these managers cannot accept a new cluster key: one",
    )
    await report_known_keys("first")
    assert await rotate() == (200, "")
    (first_rotation,) = manager.store.view().all(Cluster)
    assert (await manager.get("/swarm"))["KeyRotationAwaits"] == ["one"]
    assert await rotate() == (200, "")  # the first new key was lost with its process
    (cluster,) = manager.store.view().all(Cluster)
    assert cluster.next_key != first_rotation.next_key
    await report_known_keys("first", cluster.next_key)
    assert await rotate() == (409, "a cluster key rotation is in progress: try again when it has finished")


async def test_a_node_may_be_removed_as_soon_as_it_was_demoted(manager: Api) -> None:
    """The node leaves the manager group shortly after its demotion, and the removal waits for that."""
    await manager.store.commit(
        [PutObject(Node(id="m", manager_status=ManagerStatus(), status=NodeStatus(state="down")))]
    )
    watch_count = len(manager.store._machine.watchers._watches)
    removing = asyncio.create_task(manager.call("DELETE", "/nodes/m"))
    await eventually(lambda: len(manager.store._machine.watchers._watches) > watch_count or removing.done())
    member = manager.store.view().get(Node, "m")
    assert member is not None
    await manager.store.commit([PutObject(replace(member, manager_status=None))])
    assert (await removing)[0] == 200
    assert manager.store.view().get(Node, "m") is None
