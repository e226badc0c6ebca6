"""Tests the service API: stored state, responses, validation and error messages."""

import asyncio
import json
from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Cluster, EndpointSpec, Node, PortConfig, Service, ServiceMode, Task, TaskState
from common.model.node import ManagerStatus, WireGuard
from common.model.service import Replicated
from manager.api import serializers
from manager.loops.tasks import reaper
from manager.store.base import PutObject
from manager.store.tables import ObjectTables
from manager.store.view import LiveStoreView
from tests.harness.api_requests import JOB, Json, create_and_settle, current_service_version, make_service_spec
from tests.unit.manager.api.api import Api


def container_overrides(**fields: Any) -> Json:
    return {"TaskTemplate": {"ContainerSpec": {"Image": "busybox", **fields}}}


def template_overrides(**fields: Any) -> Json:
    return {"TaskTemplate": {"ContainerSpec": {"Image": "busybox"}, **fields}}


async def test_service_is_found_by_id_name_or_id_prefix(manager: Api) -> None:
    id = await create_and_settle(manager)
    for name in (id, "web", id[:8]):
        assert (await manager.get(f"/services/{name}"))["ID"] == id
    assert await manager.expect_error("GET", "/services/nope") == (404, "service nope not found")


async def test_submitted_spec_round_trips(manager: Api) -> None:
    spec = make_service_spec(
        Labels={"a": "b"},
        Mode={"Replicated": {"Replicas": 3}},
        UpdateConfig={"Parallelism": 2, "FailureAction": "rollback", "Order": "start-first", "MaxFailureRatio": 0.5},
        EndpointSpec={
            "Mode": "vip",
            "Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"}],
        },
    )
    id = (await manager.post("/services/create", spec))["ID"]
    inspected = (await manager.get(f"/services/{id}"))["Spec"]
    assert inspected["Labels"] == {"a": "b"}
    assert inspected["Mode"] == {"Replicated": {"Replicas": 3}}
    assert inspected["UpdateConfig"] | spec["UpdateConfig"] == inspected["UpdateConfig"]
    assert inspected["EndpointSpec"] == spec["EndpointSpec"]
    assert inspected["TaskTemplate"]["Runtime"] == "container"


async def test_defaults_are_shown_on_demand(manager: Api) -> None:
    id = await create_and_settle(manager)
    assert "UpdateConfig" not in (await manager.get(f"/services/{id}"))["Spec"]
    inspected = (await manager.get(f"/services/{id}", insertDefaults="true"))["Spec"]
    assert inspected["UpdateConfig"]["Parallelism"] == 1
    assert inspected["TaskTemplate"]["RestartPolicy"]["Condition"] == "any"


async def test_nothing_internal_is_shown(manager: Api) -> None:
    id = await create_and_settle(manager)
    await manager.post(
        f"/services/{id}/update",
        make_service_spec() | container_overrides(Env=["A=b"]),
        version=await current_service_version(manager, id),
    )
    inspected = await manager.get(f"/services/{id}")
    assert set(inspected) <= {
        "ID",
        "Version",
        "CreatedAt",
        "UpdatedAt",
        "Spec",
        "PreviousSpec",
        "Endpoint",
        "UpdateStatus",
    }
    task = (await manager.get("/tasks"))[0]
    assert "SpecVersion" not in task
    assert task["Spec"]["ContainerSpec"]["Image"] == "busybox"


async def test_name_is_unique_and_generated_if_omitted(manager: Api) -> None:
    await create_and_settle(manager)
    conflict = (409, "name conflicts with an existing object: service web already exists")
    assert await manager.expect_error("POST", "/services/create", make_service_spec()) == conflict
    await create_and_settle(manager, name="")
    assert len({service["Spec"]["Name"] for service in await manager.get("/services")} - {""}) == 2


async def test_ineffective_placement_preference_is_accepted_with_warning(manager: Api) -> None:
    preferences = [{"Spread": {"SpreadDescriptor": text}} for text in ("node.labels.zone", "node.id", "zone")]
    created = await manager.post("/services/create", template_overrides(Placement={"Preferences": preferences}))
    warning = "placement preference 'zone' has no effect: use node.labels.<key> or engine.labels.<key>"
    assert created["Warnings"] == [warning]


async def test_unknown_fields_are_ignored_with_warning(manager: Api) -> None:
    spec = make_service_spec(EndpointSpec={"ExposedPorts": []}, AcceptancePolicy={})
    created = await manager.post("/services/create", spec)
    names = ["EndpointSpec.ExposedPorts", "AcceptancePolicy"]
    warnings = [f"ignoring unknown field {name!r} in the request body" for name in names]
    assert created["Warnings"] == warnings
    updated = await manager.post(
        f"/services/{created['ID']}/update", spec, version=await current_service_version(manager, created["ID"])
    )
    assert updated["Warnings"] == warnings
    assert (await manager.post("/services/create", make_service_spec("other")))["Warnings"] is None


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"Name": "no spaces"}, "name must be valid as a DNS name component"),
        ({"Name": "x" * 64}, "name must be 63 characters or fewer"),
        ({"TaskTemplate": {}}, "missing runtime"),
        (
            template_overrides(Resources={"SwapBytes": 1 << 20}),
            "SwapBytes can only be set together with a memory limit",
        ),
        ({"TaskTemplate": {"Runtime": "plugin", "ContainerSpec": {"Image": "x"}}}, "plugin services are not supported"),
        (container_overrides(Image=""), "ContainerSpec: image reference must be provided"),
        (container_overrides(Image="Not:Valid:"), 'ContainerSpec: "Not:Valid:" is not a valid repository/tag'),
        (container_overrides(Mounts=[{"Type": "volume", "Target": "/a"}] * 2), "duplicate mount point: /a"),
        (container_overrides(Mounts=[{"Type": "tmpfs", "Target": "a"}]), "must be an absolute path"),
        (container_overrides(Mounts=[{"Type": "bind", "Target": "/a", "Source": "b"}]), "invalid bind mount source"),
        (container_overrides(Mounts=[{"Type": "cluster", "Target": "/a"}]), "cluster volumes (CSI) are not supported"),
        (
            container_overrides(Mounts=[{"Type": "tmpfs", "Target": "/a", "VolumeOptions": {}}]),
            "volume options cannot be used with mount type tmpfs",
        ),
        (
            container_overrides(Healthcheck={"Interval": 10}),
            "Interval in HealthConfig cannot be less than one millisecond",
        ),
        (container_overrides(Healthcheck={"Test": ["curl"]}), "unknown type 'curl' in HealthConfig"),
        (container_overrides(Privileges={"CredentialSpec": {"File": "x"}}), "credential specs"),
        (container_overrides(DNSConfig={"Search": ["a\nb"]}), "invalid DNS search domain"),
        (
            container_overrides(PidMode="container:db"),
            "pid: container:db is not supported because containers may run on",
        ),
        (container_overrides(Devices=[{"PathOnHost": "sda"}]), "invalid device 'sda': must be an absolute path"),
        (container_overrides(UTSMode="container:db"), "invalid UTS mode 'container:db': services support host"),
        (
            container_overrides(CgroupnsMode="mine"),
            "invalid cgroup namespace mode 'mine': services support private, host",
        ),
        (container_overrides(BlkioWeight=5), "invalid block I/O weight: must be between 10 and 1000"),
        (container_overrides(CpuShares=-1), "CPU shares, periods and runtimes cannot be negative"),
        (container_overrides(ContainerName="my db"), "invalid container name 'my db'"),
        (container_overrides(PullPolicy="daily"), "invalid pull policy 'daily': use missing, always, never"),
        (container_overrides(Links=["db:a:b"]), "invalid link 'db:a:b': expected service:alias"),
        (
            {
                "TaskTemplate": {
                    "ContainerSpec": {"Image": "x", "CpuQuota": 50000},
                    "Resources": {"Limits": {"NanoCPUs": 10**9}},
                }
            },
            "a CPU limit cannot be combined with a CPU period or quota",
        ),
        (container_overrides(Secrets=[{"SecretName": "s"}]), "malformed secret reference"),
        (container_overrides(Secrets=[{"SecretName": "s", "SecretID": "i"}]), "no file target provided"),
        (
            container_overrides(Secrets=[{"SecretName": "s", "SecretID": "i", "File": {"Name": "s"}}]),
            "secret not found: s",
        ),
        (
            container_overrides(Configs=[{"ConfigName": "c", "ConfigID": "i", "File": {"Name": "c"}}]),
            "config not found: c",
        ),
        (template_overrides(Resources={"Limits": {"NanoCPUs": 10}}), "invalid cpu value 1e-08: Must be at least 0.001"),
        (
            template_overrides(Resources={"Reservations": {"MemoryBytes": 4096}}),
            "invalid memory value 4096: Must be at least 4MiB",
        ),
        (template_overrides(RestartPolicy={"Condition": "always"}), "invalid restart condition 'always'"),
        (template_overrides(RestartPolicy={"Delay": -1}), "restart-delay cannot be negative"),
        (template_overrides(Placement={"Constraints": ["node.role"]}), "expected one operator from ==, !="),
        (template_overrides(Placement={"Constraints": ["planet==mars"]}), "key 'planet' is invalid"),
        (
            template_overrides(Placement={"Preferences": [{"Spread": {}}]}),
            "invalid placement preference: Spread.SpreadDescriptor is required",
        ),
        (template_overrides(Networks=[{"Target": "nowhere"}]), "network nowhere not found"),
        (
            template_overrides(Networks=[{"Target": "host"}]) | {"EndpointSpec": {"Ports": [{"TargetPort": 80}]}},
            "port 80 cannot be published: the service uses the host network",
        ),
        (
            template_overrides(Networks=[{"Target": "ingress"}]),
            "Service cannot be explicitly attached to the ingress network",
        ),
        ({"Mode": {"Replicated": {"Replicas": -1}}}, "Mode.Replicated.Replicas: -1 is out of range (0 to"),
        ({"Mode": {"Replicated": {}, "Global": {}}}, "only one mode can be set"),
        ({"Mode": {"GlobalJob": {}}, "UpdateConfig": {}}, "not allowed for services in a job mode"),
        ({"Mode": {"Global": {}}, "OneByOne": True}, "ordered-start requires a replicated service"),
        ({"Schedule": {"Cron": "@daily"}}, "a schedule requires mode replicated-job"),
        (
            JOB | {"Schedule": {"Cron": "@soon"}},
            "invalid schedule '@soon': wrong number of fields; use a five-field cron expression",
        ),
        (JOB | {"Schedule": {"Cron": "0 0 30 2 *"}}, "invalid schedule '0 0 30 2 *': bad day-of-month"),
        (JOB | {"Schedule": {"Timezone": "Europe/Berlin"}}, "invalid schedule ''"),
        (
            JOB | {"Schedule": {"Cron": "@daily", "Timezone": "Berlin"}},
            "unknown time zone 'Berlin': use a name such as",
        ),
        (
            JOB | {"Schedule": {"Cron": "@daily", "Overlap": "maybe"}},
            "invalid overlap 'maybe': use allow, forbid, replace",
        ),
        (
            JOB | {"Schedule": {"Cron": "@daily", "StartDeadline": -1}},
            "start deadline of a schedule cannot be negative",
        ),
        ({"UpdateConfig": {"Delay": -1}}, "update-delay cannot be negative"),
        ({"UpdateConfig": {"MaxFailureRatio": 1.5}}, "cannot be less than 0 or bigger than 1"),
        ({"UpdateConfig": {"FailureAction": "explode"}}, "unrecognized update failure action explode"),
        ({"RollbackConfig": {"FailureAction": "rollback"}}, "unrecognized rollback failure action rollback"),
        ({"EndpointSpec": {"Mode": "dns"}}, "invalid endpoint mode 'dns'"),
        ({"EndpointSpec": {"Ports": [{"TargetPort": 70000}]}}, "ports must be between 1 and 65535"),
        ({"EndpointSpec": {"Ports": [{"TargetPort": 80, "Protocol": "icmp"}]}}, "invalid protocol 'icmp'"),
        ({"EndpointSpec": {"Mode": "dnsrr", "Ports": [{"TargetPort": 80}]}}, "can't be used with dnsrr mode"),
        (
            {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 81}] * 2}},
            "duplicate published ports provided",
        ),
    ],
)
async def test_invalid_spec_is_rejected_with_reason(manager: Api, change: Json, expected: str) -> None:
    status, message = await manager.expect_error("POST", "/services/create", make_service_spec() | change)
    assert status in (400, 404)
    assert expected in message
    assert await manager.get("/services") == []


async def test_job_total_completions_are_limited(manager: Api) -> None:
    def job(total: int) -> Json:
        return make_service_spec(Mode={"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": total}})

    status, message = await manager.expect_error("POST", "/services/create", job(10**9))
    assert (status, "job web requests 1000000000 completions, but the limit is 100000" in message) == (400, True)
    await manager.post("/services/create", job(20_000))


async def test_cluster_task_count_is_limited(manager: Api) -> None:
    def replicated_mode(count: int) -> Json:
        return {"Mode": {"Replicated": {"Replicas": count}}}

    assert await manager.expect_error("POST", "/services/create", make_service_spec(**replicated_mode(10**9))) == (
        400,
        "service web requests 1000000000 tasks in a cluster of 1 node, but the limit is 5000: reduce it, or raise "
        "the limit with the daemon option --limits tasks-per-node=NUMBER",
    )
    id = str((await manager.post("/services/create", make_service_spec(**replicated_mode(4000))))["ID"])
    status, message = await manager.expect_error(
        "POST", "/services/create", make_service_spec("two", **replicated_mode(1001))
    )
    assert (status, "in addition to the 4000 of other services" in message) == (400, True)
    service = manager.store.view().get(Service, id)
    assert service is not None
    oversized = replace(service.spec, mode=ServiceMode(replicated=Replicated(replicas=6000)))
    await manager.store.commit([PutObject(replace(service, spec=oversized))])
    await manager.post(
        f"/services/{id}/update",
        make_service_spec(**replicated_mode(5500)),
        version=await current_service_version(manager, id),
    )


async def test_legacy_host_network_service_with_port_can_still_be_updated(manager: Api) -> None:
    id = await create_and_settle(manager, **template_overrides(Networks=[{"Target": "host"}]))
    ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"}]}
    changed = {"EndpointSpec": ports, **template_overrides(Networks=[{"Target": "host"}])}
    assert (
        await manager.expect_error(
            "POST",
            f"/services/{id}/update?version={await current_service_version(manager, id)}",
            make_service_spec(**changed),
        )
    )[0] == 400
    service = manager.store.view().get(Service, id)
    assert service is not None
    port = PortConfig(target_port=80, published_port=8080)
    stored = replace(service, spec=replace(service.spec, endpoint_spec=EndpointSpec(ports=[port])))
    await manager.store.commit([PutObject(stored)])
    await manager.post(
        f"/services/{id}/update",
        make_service_spec(Labels={"a": "b"}, **changed),
        version=await current_service_version(manager, id),
    )


async def test_a_published_port_belongs_to_one_service(manager: Api) -> None:
    ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}
    id = await create_and_settle(manager, EndpointSpec=ports)
    status, message = await manager.expect_error(
        "POST", "/services/create", make_service_spec("two", EndpointSpec=ports)
    )
    assert (status, message) == (400, f"port '8080' is already in use by service 'web' ({id}) as an ingress port")
    version = await current_service_version(manager, id)
    await manager.post(f"/services/{id}/update", make_service_spec(EndpointSpec=ports), version=version)


@pytest.mark.parametrize(
    ("existing", "requested", "allowed"),
    [
        ({"PublishMode": "ingress"}, {"PublishMode": "ingress"}, False),
        ({"PublishMode": "ingress"}, {"PublishMode": "host"}, False),
        ({"PublishMode": "host"}, {"PublishMode": "ingress"}, False),
        ({"PublishMode": "host"}, {"PublishMode": "host"}, True),  # on another node
        ({"Protocol": "udp"}, {"Protocol": "tcp"}, True),
        ({"Policy": "local", "HealthPort": 8081}, {"PublishedPort": 8081}, False),
        ({"Policy": "local", "HealthPort": 8081}, {"PublishedPort": 8081, "PublishMode": "host"}, False),
        (
            {"Policy": "local", "HealthPort": 8081},
            {"PublishedPort": 8082, "Policy": "local", "HealthPort": 8081},
            False,
        ),
        ({"PublishedPort": 8081}, {"Policy": "local", "HealthPort": 8081}, False),
        ({"PublishedPort": 8081, "Protocol": "udp"}, {"Policy": "local", "HealthPort": 8081}, True),
    ],
)
async def test_port_conflicts_between_services(manager: Api, existing: Json, requested: Json, allowed: bool) -> None:
    port = {"TargetPort": 80, "PublishedPort": 8080}
    await create_and_settle(manager, EndpointSpec={"Ports": [port | existing]})
    status, response = await manager.call(
        "POST", "/services/create", make_service_spec("two", EndpointSpec={"Ports": [port | requested]})
    )
    assert (status == 201) == allowed, response
    assert allowed or "is already in use by service 'web'" in response["message"]


async def test_port_can_be_published_on_several_addresses(manager: Api) -> None:
    port = {"TargetPort": 80, "PublishedPort": 81, "PublishMode": "host"}
    ports = [port | {"HostIP": address} for address in ("127.0.0.1", "::1")]
    await manager.post("/services/create", make_service_spec(EndpointSpec={"Ports": ports}))
    await manager.settle()

    (task,) = manager.store.view().all(Task)
    assert [each.host_ip for each in task.endpoint_ports] == ["127.0.0.1", "::1"]


@pytest.mark.parametrize(
    ("ports", "expected"),
    [
        ([{"PublishMode": "host"}, {}], "duplicate published ports"),
        ([{"PublishMode": "host", "HostIP": ip} for ip in ("127.0.0.1", "")], "duplicate published ports"),
        ([{"PublishMode": "host", "HostIP": ip} for ip in ("127.0.0.1", "0.0.0.0")], "duplicate published ports"),
        ([{"PublishMode": "host", "HostIP": ip} for ip in ("::1", "0::1")], "duplicate published ports"),
        ([{"Policy": "local", "HealthPort": 8080}], "duplicate published ports"),
        ([{"Policy": "nearest"}], "unknown policy 'nearest': use local, or omit it"),
        ([{"Policy": "local", "PublishMode": "host"}], "policy=local requires mode=ingress"),
        ([{"ProxyProtocol": "v2", "PublishMode": "host"}], "proxy-protocol requires mode=ingress"),
        ([{"HostIP": "127.0.0.1"}], "a host IP requires mode=host"),
        ([{"HostIP": "localhost", "PublishMode": "host"}], "'localhost' is not a valid IP address"),
        ([{"ProxyProtocol": "v3"}], "proxy-protocol must be v1 or v2"),
        ([{"ProxyProtocol": "v1", "Protocol": "udp"}], "the PROXY protocol requires tcp, not udp"),
        ([{"HealthPort": 8081}], "a health port requires policy=local"),
        ([{"HealthPort": 70000, "Policy": "local"}], "health port 70000 must be between 1 and 65535"),
    ],
)
async def test_invalid_port_options_are_rejected(manager: Api, ports: list[Json], expected: str) -> None:
    port_configs = [{"TargetPort": 80, "PublishedPort": 8080} | port for port in ports]
    status, message = await manager.expect_error(
        "POST", "/services/create", make_service_spec(EndpointSpec={"Ports": port_configs})
    )
    assert status == 400
    assert expected in message


async def test_ports_used_by_the_cluster_cannot_be_published(manager: Api) -> None:
    (cluster,) = manager.store.view().all(Cluster)
    (node,) = manager.store.view().all(Node)
    description = replace(node.description, peer_address="192.0.2.1:7946", wireguard=WireGuard(key=""))
    leader = replace(node, manager_status=ManagerStatus(leader=True, addr="192.0.2.1:2377"), description=description)
    await manager.store.commit([PutObject(replace(cluster, implicit=False)), PutObject(leader)])
    cluster_ports = (
        ("tcp", 2377, "ingress"),
        ("tcp", 2377, "host"),
        ("tcp", 7946, "ingress"),
        ("udp", 4789, "ingress"),
    )
    for protocol, number, mode in cluster_ports:
        port = {"TargetPort": 80, "PublishedPort": number, "Protocol": protocol, "PublishMode": mode}
        status, message = await manager.expect_error(
            "POST", "/services/create", make_service_spec(EndpointSpec={"Ports": [port]})
        )
        assert (status, f"port '{number}/{protocol}' is already in use by the cluster for" in message) == (400, True)
    other = {"TargetPort": 80, "PublishedPort": 2377, "Protocol": "udp"}
    await create_and_settle(manager, EndpointSpec={"Ports": [other]})


async def test_wireguard_port_is_reserved_only_with_an_encrypted_network(manager: Api) -> None:
    (cluster,) = manager.store.view().all(Cluster)
    (node,) = manager.store.view().all(Node)
    description = replace(node.description, wireguard=WireGuard(key=""))
    await manager.store.commit(
        [PutObject(replace(cluster, implicit=False)), PutObject(replace(node, description=description))]
    )
    port = {"TargetPort": 80, "PublishedPort": 51820, "Protocol": "udp"}
    encrypted = {"Name": "n", "Driver": "overlay", "Options": {"encrypted": ""}}
    id = await create_and_settle(manager, EndpointSpec={"Ports": [port]})
    status, message = await manager.expect_error("POST", "/networks/create", encrypted)
    assert (status, "port '51820/udp' is published by service 'web'" in message) == (409, True)
    await manager.call("DELETE", f"/services/{id}")
    await manager.post("/networks/create", encrypted)
    status, message = await manager.expect_error(
        "POST", "/services/create", make_service_spec(EndpointSpec={"Ports": [port]})
    )
    assert (status, "is already in use by the cluster for" in message) == (400, True)


async def test_static_ip_requires_a_single_task(manager: Api) -> None:
    pools = {"Config": [{"Subnet": "10.99.0.0/24"}]}
    await manager.post("/networks/create", {"Name": "n", "Driver": "overlay", "IPAM": pools})
    static_ip = {
        "TaskTemplate": template_overrides(Networks=[{"Target": "n", "IPv4Address": "10.99.0.9"}])["TaskTemplate"]
    }
    for change, expected in (
        ({"Mode": {"Replicated": {"Replicas": 2}}}, "requires a replicated service with at most one replica"),
        ({"Mode": {"Global": {}}}, "requires a replicated service with at most one replica"),
        ({"UpdateConfig": {"Order": "start-first"}}, "use stop-first"),
        (
            template_overrides(Networks=[{"Target": "n", "IPv4Address": "10.98.0.9"}]),
            "not within any subnet of network n",
        ),
    ):
        status, message = await manager.expect_error(
            "POST", "/services/create", make_service_spec() | static_ip | change
        )
        assert (status, expected in message) == (400, True), message
    await manager.post("/services/create", make_service_spec() | static_ip)
    await manager.settle()
    (task,) = await manager.get("/tasks")
    assert [attachment["Addresses"] for attachment in task["NetworksAttachments"]] == [["10.99.0.9/24"]]


@pytest.mark.parametrize("config", ["UpdateConfig", "RollbackConfig"])
async def test_start_first_is_rejected_for_writer_of_replicated_volume(manager: Api, config: str) -> None:
    plain = {"Type": "volume", "Source": "data", "Target": "/data"}
    replicated = plain | {"VolumeOptions": {"Labels": {"shoal.copies": "1"}}}
    start_first = {config: {"Order": "start-first"}}
    await create_and_settle(
        manager, name="reader", **container_overrides(Mounts=[replicated | {"ReadOnly": True}]), **start_first
    )
    id = await create_and_settle(manager, **container_overrides(Mounts=[plain]), **start_first)
    for path in ("/services/create", f"/services/{id}/update?version={await current_service_version(manager, id)}"):
        status, message = await manager.expect_error(
            "POST", path, make_service_spec(**container_overrides(Mounts=[replicated]), **start_first)
        )
        assert (status, "two tasks would write to volume data concurrently" in message) == (400, True), message


async def test_static_mac_address_requires_a_single_task(manager: Api) -> None:
    pools = {"Config": [{"Subnet": "10.99.0.0/24"}]}
    await manager.post("/networks/create", {"Name": "n", "Driver": "overlay", "IPAM": pools})

    def template_with_mac(mac: str, **fields: str) -> dict[str, Any]:
        return {
            "TaskTemplate": template_overrides(Networks=[{"Target": "n", "MacAddress": mac, **fields}])["TaskTemplate"]
        }

    for change, expected in (
        ({"Mode": {"Replicated": {"Replicas": 2}}}, "requires a replicated service with at most one replica"),
        ({"UpdateConfig": {"Order": "start-first"}}, "use stop-first"),
        (template_with_mac("02:42:0a:63:00:05"), "is reserved for 10.99.0.5 on network n"),
        (template_with_mac("03:00:00:00:00:01"), "must be a nonzero unicast address"),
        (template_with_mac("host"), "invalid MAC address 'host'"),
    ):
        status, message = await manager.expect_error(
            "POST", "/services/create", make_service_spec() | template_with_mac("02:00:00:00:00:01") | change
        )
        assert (status, expected in message) == (400, True), message
    await manager.post(
        "/services/create", make_service_spec() | template_with_mac("02:42:0A:63:00:05", IPv4Address="10.99.0.5")
    )
    await manager.settle()
    (task,) = manager.store.view().all(Task)
    assert [attachment.mac_address for attachment in task.networks_attachments] == ["02:42:0a:63:00:05"]


async def test_equivalent_empty_values_do_not_change_the_spec_version(manager: Api) -> None:
    id = await create_and_settle(manager)
    empty = {"Privileges": {}, "Env": [], "Healthcheck": {}, "DNSConfig": {}, "Mounts": None}
    body = template_overrides(Resources={}, Placement={}, RestartPolicy={"Condition": "any"})["TaskTemplate"]
    body["ContainerSpec"] |= empty
    await manager.post(
        f"/services/{id}/update",
        make_service_spec(TaskTemplate=body),
        version=await current_service_version(manager, id),
    )
    (service,) = manager.store.view().all(Service)
    assert service.spec_version.index == 1


async def test_docker_client_update_preserves_extension_fields(manager: Api) -> None:
    pin = {"Pinned": {"NodeID": "n", "Reason": "./data is a directory on node laptop"}}
    spec = container_overrides(Privileged=True, ShmSize=1 << 20)
    spec["TaskTemplate"]["Placement"] = pin
    id = await create_and_settle(manager, **spec)
    for agent, preserved in (("Docker-Client/28.2.2 (linux)", True), ("shoal", None)):
        version, headers = await current_service_version(manager, id), {"User-Agent": agent}
        await manager.post(
            f"/services/{id}/update",
            make_service_spec() | container_overrides(Env=["A=1"]),
            headers=headers,
            version=version,
        )
        inspected = (await manager.get(f"/services/{id}"))["Spec"]["TaskTemplate"]
        assert inspected["ContainerSpec"].get("Privileged") is preserved
        assert inspected.get("Placement") == (pin if preserved else None)


async def test_health_ports_are_allocated_and_survive_docker_client_updates(manager: Api) -> None:
    port = {"TargetPort": 80, "PublishedPort": 8080, "Policy": "local"}
    id = await create_and_settle(manager, EndpointSpec={"Ports": [port, {"TargetPort": 81}]})

    async def health_ports() -> list[int]:
        return [p.get("HealthPort", 0) for p in (await manager.get(f"/services/{id}"))["Endpoint"]["Ports"]]

    async def update(agent: str, **fields: Any) -> list[int]:
        plain = {"TargetPort": 80, "PublishedPort": 8080, "Protocol": "tcp", "PublishMode": "ingress"}
        body = make_service_spec(EndpointSpec={"Ports": [plain | fields, {"TargetPort": 81}]}, Labels={"by": agent})
        version = await current_service_version(manager, id)
        await manager.post(f"/services/{id}/update", body, headers={"User-Agent": agent}, version=version)
        await manager.settle()
        return await health_ports()

    first = await health_ports()
    assert (first[0] in range(30000, 32768), first[1]) == (True, 0)
    assert await update("Docker-Client/28.2.2 (linux)") == first
    assert await update("Docker-Client/28.2.2 (linux)", TargetPort=8081) == [0, 0], (
        "a different port must not inherit the policy"
    )
    assert await update("shoal", Policy="local", HealthPort=8090) == [8090, 0]
    assert await update("shoal") == [0, 0]


async def test_an_update_needs_the_version_that_was_read(manager: Api) -> None:
    id = await create_and_settle(manager)
    version = await current_service_version(manager, id)
    await manager.post(f"/services/{id}/update", make_service_spec(Labels={"a": "1"}), version=version)
    body = make_service_spec(Labels={"a": "2"})
    error = await manager.expect_error("POST", f"/services/{id}/update", body, version=version)
    assert error == (409, "update out of sequence")
    assert (await manager.expect_error("POST", f"/services/{id}/update", body, version="99999"))[0] == 409
    assert (await manager.expect_error("POST", f"/services/{id}/update", body))[0] == 400


async def test_lagging_manager_catches_up_before_updating_a_service(
    manager: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The manager was partitioned while another manager created the service."""
    view, barrier = manager.store.view, manager.store.barrier
    id = await create_and_settle(manager)
    version = await current_service_version(manager, id)

    async def caught_up() -> None:
        await barrier()
        monkeypatch.setattr(manager.store, "view", view)

    monkeypatch.setattr(manager.store, "view", lambda: LiveStoreView(ObjectTables(), view().now))
    monkeypatch.setattr(manager.store, "barrier", caught_up)
    await manager.post(f"/services/{id}/update", make_service_spec(Labels={"a": "1"}), version=version)


async def test_system_changes_do_not_conflict_with_user_update(manager: Api) -> None:
    id = (await manager.post("/services/create", make_service_spec(EndpointSpec={"Ports": [{"TargetPort": 80}]})))["ID"]
    version = await current_service_version(manager, id)
    await manager.settle()
    assert await current_service_version(manager, id) != version
    await manager.post(f"/services/{id}/update", make_service_spec(Labels={"a": "b"}), version=version)


async def test_name_and_mode_do_not_change(manager: Api) -> None:
    id = await create_and_settle(manager)
    version = await current_service_version(manager, id)
    renamed = await manager.expect_error("POST", f"/services/{id}/update", make_service_spec("other"), version=version)
    assert renamed == (400, "renaming services is not supported")
    switched = await manager.expect_error(
        "POST", f"/services/{id}/update", make_service_spec(Mode={"Global": {}}), version=version
    )
    assert switched[0] == 400
    assert switched[1].startswith("service mode change is not allowed: remove the service with `shoal service rm ")


async def test_a_rollback_returns_to_the_previous_spec_and_back(manager: Api) -> None:
    id = await create_and_settle(manager)
    body = make_service_spec() | container_overrides(Env=["A=b"])
    assert await manager.expect_error(
        "POST",
        f"/services/{id}/update",
        make_service_spec(),
        version=await current_service_version(manager, id),
        rollback="previous",
    ) == (400, "service web does not have a previous spec")
    await manager.post(f"/services/{id}/update", body, version=await current_service_version(manager, id))
    for env in (None, ["A=b"]):
        await manager.post(
            f"/services/{id}/update",
            make_service_spec(),
            version=await current_service_version(manager, id),
            rollback="previous",
        )
        inspected = await manager.get(f"/services/{id}")
        assert inspected["Spec"]["TaskTemplate"]["ContainerSpec"].get("Env") == env
        assert inspected["UpdateStatus"]["State"] == "rollback_started"


async def test_the_list_is_filtered_and_counted(manager: Api) -> None:
    await create_and_settle(manager, Labels={"tier": "front"}, Mode={"Replicated": {"Replicas": 2}})
    await create_and_settle(manager, name="worker", Mode={"Global": {}})

    async def names(filters: str) -> list[str]:
        return sorted(s["Spec"]["Name"] for s in await manager.get("/services", filters=filters))

    assert await names('{"name":["we"]}') == ["web"]
    assert await names('{"label":["tier=front"]}') == ["web"]
    assert await names('{"mode":["global"]}') == ["worker"]
    assert await names('{"id":{"zzz":true}}') == []
    assert (await manager.expect_error("GET", "/services", filters='{"nope":["x"]}'))[0] == 400
    counted = {s["Spec"]["Name"]: s["ServiceStatus"] for s in await manager.get("/services", status="true")}
    assert counted["web"] == {"RunningTasks": 0, "DesiredTasks": 2, "CompletedTasks": 0}
    [web] = await manager.get("/services", status="true", filters='{"name":["web"]}')
    assert (web["Health"]["State"], web["Health"]["Wanted"]) == ("troubled", 2)

    for_docker = await manager.get("/services", status="true", headers={"User-Agent": "Docker-Client/28.2.2 (linux)"})
    assert {service["Spec"]["Name"]: service["ServiceStatus"] for service in for_docker} == counted
    assert not any("Health" in service for service in for_docker)


async def test_services_are_found_by_what_they_use(manager: Api) -> None:
    secret = (await manager.post("/secrets/create", {"Name": "key", "Data": "eA=="}))["ID"]
    config = (await manager.post("/configs/create", {"Name": "conf", "Data": "eA=="}))["ID"]
    await manager.post("/networks/create", {"Name": "net", "Driver": "overlay"})
    container = {
        "Image": "busybox:1@sha256:" + 64 * "a",
        "Secrets": [{"SecretID": secret, "SecretName": "key", "File": {"Name": "key", "UID": "0", "GID": "0"}}],
        "Configs": [{"ConfigID": config, "ConfigName": "conf", "File": {"Name": "/conf", "UID": "0", "GID": "0"}}],
        "Mounts": [{"Type": "volume", "Source": "data", "Target": "/data"}],
    }
    template = {"ContainerSpec": container, "Networks": [{"Target": "net"}]}
    ports = [
        {"TargetPort": 80, "PublishedPort": 8080},
        {"TargetPort": 53, "PublishedPort": 53, "PublishMode": "host", "Protocol": "udp"},
    ]
    await create_and_settle(manager, name="all", TaskTemplate=template, EndpointSpec={"Ports": ports})
    await create_and_settle(manager, name="nothing")

    async def matching_services(**filters: str) -> list[str]:
        encoded = json.dumps({name: [value] for name, value in filters.items()})
        return [service["Spec"]["Name"] for service in await manager.get("/services", filters=encoded)]

    for name, values in {
        "secret": ("key", secret[:12]),
        "config": ("conf",),
        "network": ("net",),
        "volume": ("data",),
        "publish": ("8080", "8000-8100/tcp", "53/udp"),
        "ancestor": ("busybox:1", "docker.io/library/busybox@sha256:" + 64 * "a"),
    }.items():
        for value in values:
            assert (name, value, await matching_services(**{name: value})) == (name, value, ["all"])
        # IDs may start with 99
        assert await matching_services(**{name: "99" if name == "publish" else "nothing"}) == []
    assert await matching_services(secret="key", network="other") == []
    assert await matching_services(publish="53") == []
    assert await matching_services(ancestor="busybox") == ["nothing"]  # implies the tag `latest`
    assert (await manager.expect_error("GET", "/services", filters='{"publish":["x"]}'))[0] == 400


async def test_removing_service_frees_its_name_and_marks_tasks_for_removal(manager: Api) -> None:
    id = await create_and_settle(manager)
    task = next(iter(manager.store.view().all(Task)))
    assert (await manager.call("DELETE", "/services/web"))[0] == 200
    view = manager.store.view()
    assert view.get(Service, id) is None
    remaining = view.get(Task, task.id)
    assert remaining is None or (remaining.desired_state == TaskState.REMOVE and remaining.spec is not None)
    await create_and_settle(manager)


async def test_large_service_is_removed_in_batches(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reaper, "REMOVAL_BATCH_SIZE", 2)
    id = await create_and_settle(manager, Mode={"Replicated": {"Replicas": 5}})
    removing = asyncio.create_task(manager.call("DELETE", f"/services/{id}"))
    async for event in manager.store.watch():
        assert len(event.changes) <= 3
        await manager.settle()
        if manager.store.view().get(Service, id) is None:
            break
    assert (await removing)[0] == 200
    assert not [task for task in manager.store.view().all(Task) if task.desired_state is not TaskState.REMOVE]


async def test_tasks_are_named_filtered_and_found_by_id_prefix(manager: Api) -> None:
    id = await create_and_settle(manager, Mode={"Replicated": {"Replicas": 2}})
    tasks = await manager.get("/tasks", filters='{"service":["web"],"desired-state":["running"]}')
    assert sorted(task["Name"] for task in tasks) == sorted(f"web.{t['Slot']}.{t['ID']}" for t in tasks)
    assert {task["ServiceID"] for task in tasks} == {id}
    assert await manager.get("/tasks", filters='{"service":["other"]}') == []
    assert len(await manager.get("/tasks", filters=f'{{"id":["{tasks[0]["ID"]}"]}}')) == 1
    assert (await manager.get(f"/tasks/{tasks[0]['ID'][:10]}"))["ID"] == tasks[0]["ID"]
    assert (await manager.expect_error("GET", "/tasks", filters='{"desired-state":["sleeping"]}'))[0] == 400
    assert await manager.expect_error("GET", "/tasks/nope") == (404, "task nope not found")


async def test_logs_require_stdout_or_stderr(manager: Api) -> None:
    await create_and_settle(manager)
    status, message = await manager.expect_error("GET", "/services/web/logs")
    assert (status, message) == (400, "Bad parameters: you must choose at least one stream")
    assert (await manager.call("GET", "/services/web/logs", stdout="1"))[0] == 200


async def test_task_without_a_node_has_an_empty_log(manager: Api) -> None:
    await create_and_settle(manager)
    task = next(task for task in manager.store.view().all(Task) if not task.node_id)
    status, body = await manager.call("GET", f"/tasks/{task.id}/logs", stdout="1", stderr="1")
    assert status == 200
    assert not body


async def test_task_without_spec_is_returned_with_a_container_spec(manager: Api) -> None:
    """The Docker client assumes that every task has a ContainerSpec."""
    view = manager.store.view()
    inspected = serializers.task_json(view, Task(id="lost", service_id="gone"))
    assert "ContainerSpec" in inspected["Spec"]


async def test_top_level_networks_stay_in_sync_with_task_template(manager: Api) -> None:
    nets = ["one", "two"]
    one, two = [(await manager.post("/networks/create", {"Name": n, "Driver": "overlay"}))["Id"] for n in nets]
    plain = await create_and_settle(manager, name="plain", **template_overrides(Networks=[{"Target": "one"}]))
    assert "Networks" not in (await manager.get(f"/services/{plain}"))["Spec"]
    id = await create_and_settle(manager, Networks=[{"Target": "one"}])

    async def networks(agent: str = "", **changes: Any) -> tuple[list[str], list[str]]:
        """Return the top-level and task template networks, after the client `agent` (if any) sends back the spec with `changes`."""
        service = await manager.get(f"/services/{id}")
        if agent:
            changed = {**service["Spec"], "Networks": [{"Target": n} for n in changes.get("top", [])]}
            changed["TaskTemplate"]["Networks"] = [{"Target": n} for n in changes.get("inner", [])]
            version = str(service["Version"]["Index"])
            await manager.post(f"/services/{id}/update", changed, headers={"User-Agent": agent}, version=version)
            service = await manager.get(f"/services/{id}")
        top, inner = service["Spec"].get("Networks", []), service["Spec"]["TaskTemplate"].get("Networks", [])
        return [n["Target"] for n in top], [n["Target"] for n in inner]

    assert await networks() == ([one], [one])
    assert await networks("docker-sdk-python/7.1.0", top=[one, two], inner=[one]) == ([one, two], [one, two])
    assert await networks("docker-sdk-python/7.1.0", top=[one, two], inner=[two]) == ([two], [two])
    assert await networks("docker-sdk-python/7.1.0", top=[two]) == ([two], [two])
    assert await networks("shoal", top=[two], inner=[]) == ([], []), (
        "the shoal CLI uses only the task template's networks"
    )


async def test_services_allocated_in_one_transaction_get_different_dynamic_ports(manager: Api) -> None:
    for name in ("one", "two"):
        template, ports = {"ContainerSpec": {"Image": "busybox"}}, {"Ports": [{"TargetPort": 80}]}
        await manager.post("/services/create", {"Name": name, "TaskTemplate": template, "EndpointSpec": ports})
    await manager.settle()
    published = [service["Endpoint"]["Ports"][0]["PublishedPort"] for service in await manager.get("/services")]
    assert published == [30000, 30001]


async def test_list_built_in_a_thread_equals_inline_list(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    await manager.post("/services/create", {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}})
    await manager.settle()
    inline = await manager.get("/services", status="true")
    monkeypatch.setattr("manager.api.services.services.MAX_INLINE_SERVICES", 0)
    assert await manager.get("/services", status="true") == inline
