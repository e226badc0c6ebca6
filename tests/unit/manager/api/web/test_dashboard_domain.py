"""Tests the setting of the dashboard's domain, and what it reserves."""

import socket
from base64 import b64encode
from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from common.compose.names import STACK_LABEL
from common.model import (
    Cluster,
    EndpointSpec,
    Node,
    PortConfig,
    Service,
    Task,
    UpdateStatus,
    WebCertificate,
    WebCertificateSpec,
)
from common.model.dashboard_domain import DashboardDomain
from common.model.web import ProxyListenConfig
from common.reasons import ERROR_FIELD_HEADER
from manager.api.web.dashboard_domain import PATH
from manager.controllers.certificates.desired import reconcile_certificates
from manager.state.web.dashboard_domain import find_dashboard_certificate, get_dashboard_domain
from manager.store.base import Change, PutObject
from tests.harness.api_requests import create_and_settle, forwarded_headers, make_service_spec
from tests.harness.certificates import self_signed_with_openssl
from tests.harness.fault_injection import changed
from tests.unit.manager.api import entry_points
from tests.unit.manager.api.api import NODE, Api
from tests.unit.manager.api.entry_points import ADMIN, ALICE, VERA, EntryPoint, cluster_objects  # noqa: F401

HOST = "shoal.example.com"
TRAEFIK_LABELS = {
    "traefik.enable": "true",
    "traefik.http.routers.web.rule": "Host(`Shoal.Example.com`)",
    "traefik.http.services.web.loadbalancer.server.port": "80",
}


def publish(port: int, **fields: Any) -> dict[str, Any]:
    return {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": port, **fields}]}}


CLAIMS: dict[str, dict[str, Any]] = {
    "route": {"Web": [{"Host": HOST}]},
    "path": {"Web": [{"Host": HOST, "Path": "/hooks"}]},
    "plain HTTP": {"Web": [{"Host": HOST, "TLS": "off"}]},
    "passthrough": {"Web": [{"Host": HOST, "TLS": "passthrough"}]},
    "redirect": {"Web": [{"Host": HOST, "Redirect": "https://example.org"}]},
    "redirect_from": {"Web": [{"Host": "www.example.com", "Also": ["SHOAL.example.com."]}]},
    "label": {"Labels": {"shoal.web": "Shoal.Example.Com.:80"}},
    "Traefik": {"Labels": TRAEFIK_LABELS},
    "ingress port": publish(443),
    "host port": publish(80, PublishMode="host"),
    "host address": publish(443, PublishMode="host", HostIP="127.0.0.1"),
    "health port": publish(8080, Policy="local", HealthPort=80),
}


def shop_spec(**fields: Any) -> dict[str, Any]:
    labels = {STACK_LABEL: "shop", **fields.pop("Labels", {})}
    return make_service_spec("shop_web", Labels=labels, **fields)


async def enable(manager: Api, hostname: str = HOST, **fields: Any) -> DashboardDomain:
    assert await manager.call("POST", PATH, {"Hostname": hostname, **fields}) == (204, None)
    domain = get_dashboard_domain(manager.store.view())
    assert domain
    return domain


async def find_rejected_field(manager: Api, **body: Any) -> str:
    async with manager.client.post(PATH, json=body) as response:
        assert response.status == 400
        return response.headers[ERROR_FIELD_HEADER]


async def set_traefik_labels(manager: Api) -> tuple[int, Any]:
    return await manager.call("POST", "/shoal/v1/cluster/web/settings", {"Labels": "traefik"})


async def change_node(manager: Api, **fields: Any) -> None:
    await manager.store.commit([PutObject(changed(manager.store.view().get(Node, NODE), **fields))])


async def change_certificate(manager: Api, **fields: Any) -> None:
    await manager.store.commit([*reconcile_certificates(manager.store.view())])
    await manager.store.commit([PutObject(changed(find_dashboard_certificate(manager.store.view()), **fields))])


async def test_id_changes_with_the_hostname_but_not_with_the_allow_list(manager: Api) -> None:
    assert await manager.get(PATH) == {"IsEnabled": False, "Hostname": "", "URL": ""}
    first = await enable(manager, "Shoal.Example.com.")
    assert first.hostname == HOST

    restricted = await enable(manager, Allow=["203.0.113.7", "2001:DB8::/32", "203.0.113.7/32"])
    assert (restricted.id, restricted.allow) == (first.id, ["203.0.113.7/32", "2001:db8::/32"])

    moved = await enable(manager, "other.example.com")
    assert moved.id != first.id
    assert moved.allow == restricted.allow

    assert await manager.call("DELETE", PATH) == (204, None)
    assert (await enable(manager, moved.hostname)).id != moved.id


@pytest.mark.parametrize(
    "hostname",
    ["", "*.example.com", "https://a.example", "a.example:443", "shoal", "192.0.2.1", "a.internal", "a\nb.c"],
)
async def test_invalid_hostname_names_its_field(manager: Api, hostname: str) -> None:
    assert await find_rejected_field(manager, Hostname=hostname) == "Hostname"


@pytest.mark.parametrize("network", ["", "office", "10.0.0.1/8", "fe80::%a\nb/64"])
async def test_invalid_network_changes_nothing(manager: Api, network: str) -> None:
    assert await find_rejected_field(manager, Hostname=HOST, Allow=[network]) == "Allow"
    assert get_dashboard_domain(manager.store.view()) is None


async def test_other_roles_see_only_the_url(manager: Api) -> None:
    await enable(manager, Allow=["203.0.113.0/24"])
    for user in (ALICE, VERA):
        headers = forwarded_headers(user)
        expected = {"IsEnabled": True, "Hostname": HOST, "URL": f"https://{HOST}"}
        assert await manager.call("GET", PATH, None, headers) == (200, expected)
        assert (await manager.call("DELETE", PATH, None, headers))[0] == 403
        assert (await manager.call("POST", f"{PATH}/replace-key", None, headers))[0] == 403


@pytest.mark.parametrize("claim", CLAIMS)
async def test_enable_names_the_service_in_its_way(manager: Api, claim: str) -> None:
    await set_traefik_labels(manager)
    await manager.post("/services/create", shop_spec(**CLAIMS[claim]))
    status, message = await manager.expect_error("POST", PATH, {"Hostname": HOST})
    assert status == 409
    assert "service shop_web" in message
    assert get_dashboard_domain(manager.store.view()) is None


async def test_enable_refuses_while_an_earlier_task_has_a_proxy_port(manager: Api) -> None:
    service_id = await create_and_settle(manager)
    (task,) = manager.store.view().find(Task, "service", service_id)
    port = PortConfig(published_port=443, publish_mode="host")
    await manager.store.commit([PutObject(changed(task, endpoint_ports=[port]))])
    assert "a task of service web" in (await manager.expect_error("POST", PATH, {"Hostname": HOST}))[1]


@pytest.mark.parametrize("is_domain_first", [True, False])
async def test_only_one_of_a_concurrent_port_and_domain_commits(
    manager: Api, monkeypatch: pytest.MonkeyPatch, is_domain_first: bool
) -> None:
    requests = [(PATH, {"Hostname": HOST}), ("/services/create", shop_spec(**CLAIMS["host port"]))]
    first, second = requests if is_domain_first else reversed(requests)
    commit = manager.store.commit

    async def commit_after_first(changes: Sequence[Change], **options: Any) -> int:
        monkeypatch.undo()
        assert (await manager.call("POST", *first))[0] < 300
        return await commit(changes, **options)

    monkeypatch.setattr(manager.store, "commit", commit_after_first)
    _, message = await manager.expect_error("POST", *second)
    assert "dashboard" in message


async def test_enable_refuses_while_an_update_can_roll_back_to_a_proxy_port(manager: Api) -> None:
    service_id = await create_and_settle(manager)
    service = manager.store.view().get(Service, service_id)
    assert service
    previous = changed(service.spec, endpoint_spec=EndpointSpec(ports=[PortConfig(published_port=443)]))
    updating = changed(service, previous_spec=previous, update_status=UpdateStatus(state="updating"))
    await manager.store.commit([PutObject(updating)])
    assert "can still roll back" in (await manager.expect_error("POST", PATH, {"Hostname": HOST}))[1]


@pytest.mark.parametrize("claim", CLAIMS)
@pytest.mark.parametrize(
    "entry_point",
    [entry_points.create, entry_points.update, entry_points.deploy_stack, entry_points.follow_repository],
)
async def test_admin_cannot_claim_the_domain(manager: Api, entry_point: EntryPoint, claim: str) -> None:
    await set_traefik_labels(manager)
    await enable(manager)
    status, body = await entry_point(manager, ADMIN, shop_spec(), shop_spec(**CLAIMS[claim]))
    assert status == 400
    assert "for the dashboard" in str(body)


@pytest.mark.parametrize("host", ["SHOAL.example.com", f"{HOST}."])
async def test_api_accepts_no_other_spelling_of_a_route(manager: Api, host: str) -> None:
    await enable(manager)
    assert (await manager.call("POST", "/services/create", shop_spec(Web=[{"Host": host}])))[0] == 400


@pytest.mark.parametrize("claim", ["route", "host port"])
async def test_rollback_cannot_restore_a_claim(manager: Api, claim: str) -> None:
    entry_points.check_accepted(
        await entry_points.deploy_stack(manager, ADMIN, shop_spec(**CLAIMS[claim]), shop_spec())
    )
    await enable(manager)
    of_service = await entry_points.submit_update(manager, ADMIN, shop_spec(), rollback="previous")
    of_stack = await entry_points.post(manager, ADMIN, f"{entry_points.STACK_PATH}/rollback", to="1")
    for status, body in (of_service, of_stack):
        assert status >= 400
        assert "for the dashboard" in body["message"]


async def test_inactive_traefik_label_cannot_become_active(manager: Api) -> None:
    await manager.post("/services/create", shop_spec(Labels=TRAEFIK_LABELS))
    await enable(manager)
    status, body = await set_traefik_labels(manager)
    assert status == 409
    assert "reserved for the dashboard" in body["message"]


async def test_deploy_user_cannot_use_the_network_of_the_host(manager: Api) -> None:
    for template in ({"Networks": [{"Target": "host"}]}, {"ContainerSpec": {"Image": "a", "NetworkMode": "host"}}):
        spec = shop_spec()
        spec["TaskTemplate"] |= template
        assert (await entry_points.create(manager, ALICE, {}, spec))[0] in (400, 403)


async def test_only_an_admin_can_publish_the_port_of_the_disabled_tcp_api(manager: Api) -> None:
    status, body = await entry_points.create(manager, ALICE, {}, shop_spec(**publish(2376)))
    assert status == 403
    assert "reserved for the cluster's TCP API" in body["message"]
    assert (await entry_points.create(manager, ADMIN, {}, shop_spec(**publish(2376))))[0] == 201


async def test_wildcard_is_allowed_with_warnings(manager: Api) -> None:
    await create_and_settle(manager, Web=[{"Host": "*.example.com", "TLS": "passthrough"}])
    spec = WebCertificateSpec(name="*.example.com", names=["*.example.com"])
    await manager.store.commit([PutObject(WebCertificate(id="wildcard", spec=spec))])
    await enable(manager)
    of_certificate, of_route = (await manager.get(PATH))["Warnings"]
    assert "every node holds its key" in of_certificate
    assert "service web terminates TLS" in of_route


async def test_wildcard_in_a_secret_and_a_sibling_passthrough_get_warnings(manager: Api, tmp_path: Path) -> None:
    pem = b"".join(path.read_bytes() for path in self_signed_with_openssl(tmp_path, "star", "DNS:*.example.com"))
    await manager.post("/secrets/create", {"Name": "star", "Data": b64encode(pem).decode()})
    await create_and_settle(manager, Name="shop", Web=[{"Host": "shop.example.com", "Certificate": "star"}])
    await create_and_settle(manager, Name="mail", Web=[{"Host": "mail.example.com", "TLS": "passthrough"}])
    await enable(manager)
    of_secret, of_route = (await manager.get(PATH))["Warnings"]
    assert "secret star is also valid" in of_secret
    assert "service mail terminates TLS" in of_route

    await enable(manager, "shoal.admin.example.com")
    assert (await manager.get(PATH))["Warnings"] == []


async def test_ports_of_each_node_are_reserved(manager: Api) -> None:
    await enable(manager)
    await create_and_settle(manager, Name="early", **publish(8443))
    await change_node(manager, description__proxy_listen=ProxyListenConfig(http_port=30000, https_port=8443))

    status, message = await manager.expect_error("POST", "/services/create", shop_spec(**publish(30000)))
    assert status == 400
    assert "for the dashboard's domain" in message
    await manager.post("/services/create", shop_spec(**publish(8443, Protocol="udp")))

    dynamic = manager.store.view().get(Service, await create_and_settle(manager, **publish(0)))
    assert dynamic
    assert [port.published_port for port in dynamic.endpoint.ports] == [30001]

    (problem,) = (await manager.get(PATH))["Problems"]
    assert "service early publishes the proxy's port 8443" in problem["Text"]
    version = str((await manager.get("/services/early"))["Version"]["Index"])
    await manager.post("/services/early/update", make_service_spec("early", **publish(8443)), version=version)


@pytest.mark.parametrize(("binding", "account"), [("", ""), ("kid-1", "https://ca.example/1")])
async def test_replace_key_retires_the_certificate_and_an_unbound_account(
    manager: Api, binding: str, account: str
) -> None:
    assert (await manager.call("POST", f"{PATH}/replace-key"))[0] == 409
    before = await enable(manager)
    await change_certificate(manager, chain="chain")
    (cluster,) = manager.store.view().all(Cluster)
    await manager.store.commit([PutObject(changed(cluster, web__account="https://ca.example/1", web__binding=binding))])

    assert await manager.call("POST", f"{PATH}/replace-key") == (204, None)
    (cluster,) = manager.store.view().all(Cluster)
    assert cluster.dashboard_domain
    assert cluster.dashboard_domain.id != before.id
    assert cluster.web.account == account
    assert find_dashboard_certificate(manager.store.view()) is None


async def test_status_says_what_is_missing(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_lookup(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    monkeypatch.setattr(socket, "getaddrinfo", fail_lookup)
    await enable(manager)
    assert (await manager.get(PATH))["State"] == "pending"

    await change_certificate(manager, error="validation failed")
    response = await manager.get(PATH, check="1")
    assert response["State"] == "failed"
    assert [problem["Text"] for problem in response["Problems"]] == [
        f"dashboard at {HOST}: no DNS record found",
        f"dashboard at {HOST}: validation failed",
    ]

    assert (await manager.call("POST", "/shoal/v1/cluster/web/renew", name=HOST))[0] == 204
    await change_certificate(manager, error="", chain="chain", not_after=manager.store.view().now + timedelta(days=9))
    assert (await manager.get(PATH))["State"] == "ready"
