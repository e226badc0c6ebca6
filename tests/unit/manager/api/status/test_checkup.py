"""Tests the doctor's cluster-wide checks and how a manager interprets a node's report."""

import asyncio
import re
import socket
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.model import (
    Cluster,
    Node,
    NodeDescription,
    NodeSpec,
    NodeStatus,
    RegistryContent,
    Service,
    ServiceSpec,
    UpdateStatus,
    WebCertificate,
    WebCertificateSpec,
    WebRoute,
)
from common.model.node import EngineDescription, ManagerStatus
from common.protocol.checkup import (
    CLUSTER_CHECKUP_PATH,
    ERROR,
    MEMBERSHIP,
    REPAIRED,
    UNKNOWN,
    WARNING,
    DoctorFinding,
    clock_skew_findings,
    sort_findings,
)
from common.protocol.doctor import FORWARDING_BLOCKED, NetworkDifference
from common.protocol.wire import NetworkReport
from manager.api.status.doctor import check_peer_ports, findings_from_report
from manager.findings.finding import Kind
from manager.store.base import PutObject, StoredObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.raft.node import NO_LEADER_MESSAGE
from manager.store.store import open_store
from tests.harness.findings import list_findings
from tests.harness.ports import free_port
from tests.unit.manager.api.api import NODE, Api


def make_node(
    name: str, *, version: str = "1", state: str = "ready", manages: str = "", ports: Iterable[str] = ()
) -> Node:
    """Return a node. If `manages` is set, the node is a manager with that reachability."""
    engine = EngineDescription(engine_version=f"29.0+shoal.{version}")
    return Node(
        id=name,
        spec=NodeSpec(role="manager" if manages else "worker"),
        description=NodeDescription(hostname=name, engine=engine, taken_ports=[*ports]),
        status=NodeStatus(state=state, message="heartbeat failure" if state == "down" else ""),
        manager_status=ManagerStatus(reachability=manages) if manages else None,
    )


async def run_check(kind: Kind, *objects: StoredObject, votes: bool = True) -> list[DoctorFinding]:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(obj) for obj in objects])
        return [finding.to_doctor_finding() for finding in list_findings(store.view(), kind, uses_raft=votes)]


def make_managers(*reachable: bool) -> list[Node]:
    return [
        make_node(f"m{n}", manages="reachable" if is_reachable else "unreachable")
        for n, is_reachable in enumerate(reachable)
    ]


@pytest.mark.parametrize(
    ("nodes", "level", "text"),
    [
        (make_managers(True), "", ""),
        (make_managers(True, True, True), "", ""),
        (
            make_managers(True, True),
            WARNING,
            "if either of the two managers fails, the cluster loses quorum and cannot be changed",
        ),
        ([*make_managers(True), make_node("a"), make_node("b")], WARNING, "if the only manager fails,"),
        (
            make_managers(True, True, False),
            ERROR,
            "1 of 3 managers are unreachable (m2): one more failure will lose quorum",
        ),
        (
            make_managers(True, True, True, True, False),
            WARNING,
            "1 of 5 managers are unreachable (m4): the cluster can tolerate losing 1 more",
        ),
    ],
)
async def test_quorum_risk_is_reported(nodes: list[Node], level: str, text: str) -> None:
    findings = await run_check(Kind.MANAGERS, *nodes) + await run_check(Kind.MANAGER_COUNT, *nodes)
    assert [finding.level for finding in findings] == ([level] if level else [])
    assert all(finding.text.startswith(text) and finding.next for finding in findings)
    for kind in (Kind.MANAGERS, Kind.MANAGER_COUNT):
        assert await run_check(kind, *nodes, votes=False) == []


async def test_only_managers_check_the_dns_providers_packages(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    check_node = AsyncMock(side_effect=Unavailable("no session"))
    monkeypatch.setattr(manager.context.dispatcher, "check_node_network", check_node)
    (cluster,) = manager.store.view().all(Cluster)
    configured = replace(cluster, web=replace(cluster.web, dns="route53"))
    await manager.store.commit([*map(PutObject, (configured, make_node("m", manages="reachable"), make_node("w")))])

    await manager.post(CLUSTER_CHECKUP_PATH, {})

    providers = {node: request.dns_provider for (node, request), _ in check_node.call_args_list if request.all_checks}
    assert (providers["m"], providers["w"]) == ("route53", "")


async def test_missing_leader_is_an_error(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(manager.store, "check_available", AsyncMock(side_effect=Unavailable(NO_LEADER_MESSAGE)))
    report = await manager.post(CLUSTER_CHECKUP_PATH, {})
    (finding,) = report["findings"]
    assert [*report["silent"]] == [manager.context.node_id], "the caller must check its own node"
    assert (finding["level"], finding["text"]) == (ERROR, f"store unavailable: {NO_LEADER_MESSAGE}")


@pytest.mark.parametrize(
    ("check", "bad", "level", "text"),
    [
        (Kind.NODE_DOWN, make_node("b", state="down"), ERROR, "this node is down: heartbeat failure"),
        (
            Kind.VERSIONS,
            make_node("b", version="2"),
            WARNING,
            "nodes run different versions of Shoal: 1 on a; 2 on b",
        ),
        (
            Kind.PORT_CONFLICT,
            make_node("b", ports=["22/tcp"]),
            WARNING,
            "port 22/tcp on node b is in use by another process: ",
        ),
        (
            Kind.TASKS,
            Service(id="s", spec=ServiceSpec(name="web"), update_status=UpdateStatus(state="paused", message="exit 1")),
            ERROR,
            "service web has 0 of 1 tasks running: exit 1",
        ),
        (
            Kind.REGISTRY,
            RegistryContent(id="sha256:1", size=1, assigned_nodes=["a"]),
            WARNING,
            "under-replicated blobs in the cluster registry: 1",
        ),
    ],
)
async def test_cluster_check_reports_problem_with_next_step(
    check: Kind, bad: StoredObject, level: str, text: str
) -> None:
    assert await run_check(check, make_node("a")) == []
    (finding,) = await run_check(check, make_node("a"), bad)
    assert finding.level == level
    assert finding.text.startswith(text)
    assert finding.next


@pytest.mark.parametrize(
    ("lost", "steps"),
    [
        (make_node("b", state="down"), "`shoal node rm b`"),
        (make_node("b", state="down", manages="unreachable"), "`shoal node demote b`, then `shoal node rm b`"),
        (
            replace(make_node("a", state="down"), id="other"),
            "`shoal node rm other`",
        ),  # same hostname, as after a restore
    ],
)
async def test_down_node_finding_suggests_removal_commands(lost: Node, steps: str) -> None:
    (finding,) = await run_check(Kind.NODE_DOWN, make_node("a"), lost)
    assert finding.next.endswith(f"if it is lost, run {steps}")


def test_membership_errors_are_listed_first() -> None:
    quorum, membership_error = (
        DoctorFinding(level=ERROR, topic=topic, text="", node=at) for topic, at in (("quorum", ""), (MEMBERSHIP, "a"))
    )
    assert sort_findings([quorum, membership_error]) == [membership_error, quorum]


async def test_overlay_subnet_overlapping_host_network_is_reported(manager: Api) -> None:
    view = manager.store.view()
    assert list_findings(view, Kind.ADDRESSES) == []
    await manager.post(
        "/networks/create", {"Name": "app", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}}
    )
    await manager.store.commit(
        [PutObject(Node(id="b", description=NodeDescription(hostname="b", subnets=["10.9.0.0/16"])))]
    )
    (finding,) = list_findings(manager.store.view(), Kind.ADDRESSES)
    assert (finding.level, finding.node) == (WARNING, "b")
    assert "overlaps subnet 10.9.0.0/24 of network app" in finding.text


@pytest.mark.parametrize(
    ("ahead", "behind", "level", "text"),
    [
        (1.9, -1.9, "", ""),
        (-30.0, -30.0, "", ""),
        (3.0, -3.0, WARNING, "this node's clock is 3 seconds ahead of the manager's"),
        (-400.0, 400.0, ERROR, "this node's clock is 400 seconds behind the manager's"),
    ],
)
def test_clock_skew_is_reported(ahead: float, behind: float, level: str, text: str) -> None:
    assert [(finding.level, finding.text) for finding in clock_skew_findings(ahead, behind)] == (
        [(level, text)] if level else []
    )


def test_node_report_is_converted_to_findings() -> None:
    def levels(**fields: object) -> list[tuple[str, str]]:
        report = NetworkReport(**({"id": "x", "started_at": 100.0, "finished_at": 101.0} | fields))  # type: ignore[arg-type]
        return [(finding.level, finding.topic) for finding in findings_from_report(report, 100.0, 101.0)]

    disk_warning = DoctorFinding(level=WARNING, topic="disk", text="full")
    unrepaired, repaired = (
        NetworkDifference(subject="bridge", text="is missing", repaired=is_repaired) for is_repaired in (False, True)
    )
    firewall = NetworkDifference(subject=f"{FORWARDING_BLOCKED} in chain FORWARD", text="should not exist")
    assert levels() == []
    assert levels(findings=[disk_warning]) == [(WARNING, "disk")]
    assert levels(differences=[unrepaired, repaired, firewall]) == [
        (ERROR, "network"),
        (REPAIRED, "network"),
        (ERROR, "firewall"),
    ]
    assert levels(error="it hangs") == [(UNKNOWN, "network")]
    assert levels(started_at=90.0, finished_at=91.0) == [(WARNING, "clock")]


async def test_node_without_session_is_reported_as_unresponsive(manager: Api) -> None:
    response = await manager.post(CLUSTER_CHECKUP_PATH, {"Repair": True})
    assert (response["nodes"], response["findings"]) == ([], [])
    assert [*response["silent"]] == [NODE]
    assert response["silent"][NODE]["text"] == "failed to query this node: the cluster has no other managers"


async def test_closed_node_port_is_reported() -> None:
    async def check_peer_port(address: str) -> list[DoctorFinding]:
        return await check_peer_ports(
            [Node(id="a", description=NodeDescription(peer_address=address))], asyncio.Semaphore()
        )

    with socket.create_server(("127.0.0.1", 0)) as server:
        assert await check_peer_port(f"127.0.0.1:{server.getsockname()[1]}") == []
    assert await check_peer_port("") == []
    port = free_port()
    (finding,) = await check_peer_port(f"127.0.0.1:{port}")
    assert finding.level == WARNING
    assert finding.text.startswith(f"the manager cannot connect to port {port} on this node: ")
    assert finding.next.startswith(f"nothing is listening on 127.0.0.1:{port}: "), (
        "a refused connection must not suggest opening the port"
    )


def make_certificate(name: str, *, since: int, until: int, trouble: str = "") -> WebCertificate:
    """Return a certificate. `since` and `until` are in days from now."""
    begin, end = (datetime.now(UTC) + timedelta(days=days) for days in (since, until))
    spec = WebCertificateSpec(name=name, names=[name])
    return WebCertificate(id=name, spec=spec, chain="pem", not_before=begin, not_after=end, error=trouble)


@pytest.mark.parametrize(
    ("route", "nodes"),
    [
        (WebRoute(host="a.example"), ["old"]),
        (WebRoute(host="a.example", tls="off"), []),
        (WebRoute(host="a.localhost"), []),
    ],
)
async def test_haproxy_that_hides_truncated_responses_is_reported(route: WebRoute, nodes: list[str]) -> None:
    objects: list[StoredObject] = [Service(id="s", spec=ServiceSpec(name="web", web=[route]))]
    for name, version in (("old", (2, 6)), ("new", (3, 0)), ("unknown", ())):
        node = make_node(name)
        objects.append(replace(node, description=replace(node.description, haproxy_version=version)))
    assert [finding.node for finding in await run_check(Kind.HAPROXY, *objects)] == nodes


async def test_failing_certificates_are_reported_only_if_a_route_uses_them() -> None:
    routes = [WebRoute(host=f"{name}.example") for name in "abcd"]
    findings = await run_check(
        Kind.CERTIFICATE,
        Service(id="s", spec=ServiceSpec(name="web", web=routes)),
        WebCertificate(id="a", spec=WebCertificateSpec(name="a.example", names=["a.example"]), error="timed out"),
        make_certificate("b.example", since=-80, until=10, trouble="no DNS"),
        make_certificate("c.example", since=-90, until=-1, trouble="refused"),
        make_certificate("d.example", since=-80, until=10),
        make_certificate("unused.example", since=-89, until=1, trouble="no DNS"),
    )
    assert [(finding.level, re.sub(r"[\d :-]+ UTC", " TIME", finding.text)) for finding in findings] == [
        (ERROR, "c.example: the certificate has expired, and renewal failed: refused (last success TIME)"),
        (WARNING, "a.example: timed out"),
        (WARNING, "b.example: certificate renewal failed: no DNS (last success TIME)"),
    ]
