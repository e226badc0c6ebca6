"""Tests the API for services' web routes: validation, conflicts and status."""

import asyncio
import sys
from base64 import b64encode
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from common.model import (
    Cluster,
    Node,
    Secret,
    SecretSpec,
    Service,
    Task,
    TaskState,
    TaskStatus,
    WebCertificate,
    WebCertificateSpec,
    WebRoute,
)
from common.model.web import ProxyListenConfig
from manager.api.web.web import PATH
from manager.controllers.certificates.persistence import BINDING_KEY_SEAL_ID, DNS_SETTINGS_SEAL_ID
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.proxy_config import SETTINGS_ID, affected_proxy_object_ids, build_proxy_settings
from manager.findings.finder import create_finder
from manager.findings.finding import Kind
from manager.findings.web_details import inspect_custom_certificate
from manager.state.web.web_certificates import get_web_config
from manager.store.base import ObjectChange, PutObject
from tests.harness.api_requests import STACKS, deploy_request, make_service_spec, project
from tests.harness.certificates import CertificateAuthority
from tests.harness.root_certificates import make_root_ca
from tests.unit.manager.api.api import NODE, Api

SHOP = {"Host": "shop.example.com"}
NO_TASK = "no task is ready: no suitable node (1 node is unknown)"


async def create(manager: Api, name: str, **more: Any) -> str:
    response = await manager.post("/services/create", make_service_spec(name, **more))
    await manager.settle()
    return response["ID"]


async def test_route_is_exclusive_unless_all_services_set_a_weight(manager: Api) -> None:
    await create(manager, "web", Web=[SHOP])
    for same in ({"Web": [SHOP]}, {"Labels": {"shoal.web": "shop.example.com"}}, {"Web": [{**SHOP, "Weight": 1}]}):
        status, text = await manager.expect_error("POST", "/services/create", make_service_spec("other", **same))
        assert status == 400
        assert text.startswith("route shop.example.com is already in use by service 'web'")
    await create(manager, "api", Web=[{**SHOP, "Path": "/api"}])
    await create(manager, "blue", Web=[{"Host": "www.example.com", "Weight": 9}])
    await create(manager, "green", Web=[{"Host": "www.example.com", "Weight": 1}])


@pytest.mark.parametrize(
    ("route", "expected"),
    [
        ({"Host": "Shop.example.com"}, "the hostname must be lowercase"),
        (
            {"Host": "10.0.0.1"},
            "HTTPS requires a hostname, but 10.0.0.1 is an IP address: use http://10.0.0.1, or a hostname",
        ),
        ({**SHOP, "Also": ["10.0.0.1"]}, "HTTPS requires a hostname"),
        ({"Host": "shop.1", "TLS": "off"}, "'shop.1' does not appear to be an IPv4 or IPv6 address"),
        ({**SHOP, "Port": 70000}, "port 70000 is out of range (1 to 65535)"),
        ({**SHOP, "TLS": "maybe"}, "unknown tls 'maybe': use off, both, passthrough"),
        ({**SHOP, "Rate": "20"}, "expected a per-client request rate such as 20/s"),
        ({**SHOP, "Headers": {"X-A": "a\r\nSet-Cookie: b"}}, "invalid header 'X-A'"),
        ({**SHOP, "Redirect": "example.com"}, "'example.com' is not a valid HTTP or HTTPS URL"),
        ({**SHOP, "Allow": ["10.0.0.0/99"]}, "10.0.0.0/99"),
        ({**SHOP, "Deny": ["nobody"]}, "nobody"),
        ({**SHOP, "ClientCA": "missing"}, "secret not found: missing"),
        ({**SHOP, "CorsOrigins": ["https://a.example/"]}, "invalid origin 'https://a.example/'"),
        ({**SHOP, "CorsOrigins": ["*"], "CorsCredentials": True}, "cannot be combined with the origin *"),
        ({**SHOP, "Errors": {"200": "page"}}, "status '200' cannot have a custom error page"),
    ],
)
async def test_invalid_route_settings_are_rejected(manager: Api, route: dict[str, Any], expected: str) -> None:
    status, text = await manager.expect_error("POST", "/services/create", make_service_spec(Web=[route]))
    assert status == 400
    assert expected in text


async def test_ports_80_and_443_stay_with_their_first_user(manager: Api) -> None:
    http = {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 80}]}}
    await create(manager, "here", Web=[{"Host": "web.shop.localhost"}])
    first = await create(manager, "first", **http)
    await create(manager, "web", Web=[SHOP])
    inspected = await manager.get(f"/services/{first}")
    updated_spec = {**make_service_spec("first", **http), "Labels": {"a": "b"}}
    await manager.post(f"/services/{first}/update", updated_spec, version=str(inspected["Version"]["Index"]))
    http["EndpointSpec"]["Ports"][0]["PublishedPort"] = 443
    status, text = await manager.expect_error("POST", "/services/create", make_service_spec("late", **http))
    assert status == 400
    assert text.startswith("port '443/tcp' is already in use by the proxy for service 'web' (shop.example.com)")


async def test_service_can_take_port_80_in_the_update_that_removes_its_route(manager: Api) -> None:
    port = {"ports": ["80:80"]}
    route = {"x-shoal": {"web": "shop.example.com:80"}}
    for service in (port, route):
        await manager.post(f"{STACKS}/shop", deploy_request(project(web=service)))
        await manager.settle()
    _, text = await manager.expect_error("POST", f"{STACKS}/shop", deploy_request(project(web=port | route)))
    assert "already in use by the proxy" in text
    await manager.post(f"{STACKS}/shop/rollback", None, to="1")


async def test_rollback_of_an_unknown_stack_explains_how_to_choose_a_revision(manager: Api) -> None:
    status, text = await manager.expect_error("POST", f"{STACKS}/2/rollback", None)
    assert (status, text) == (404, "stack 2 does not exist: to roll back to revision 2, pass --to 2")


async def describe_node(manager: Api, **fields: Any) -> None:
    node = next(iter(manager.store.view().all(Node)))
    await manager.store.commit([PutObject(replace(node, description=replace(node.description, **fields)))])


async def test_configured_proxy_ports_replace_80_and_443(manager: Api) -> None:
    await describe_node(manager, proxy_listen=ProxyListenConfig(http_port=8080, https_port=8443))
    await create(manager, "web", Web=[SHOP, {"Host": "shop.localhost"}])
    assert [route["URL"] for route in await manager.get(PATH)] == [
        "https://shop.example.com",
        "https://shop.localhost:8443",
    ]
    await create(manager, "nginx", EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": 80}]})
    late = make_service_spec("late", EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]})
    assert "already in use by the proxy" in (await manager.expect_error("POST", "/services/create", late))[1]


async def test_ready_endpoint_waits_for_nodes_to_catch_up(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    called, done = asyncio.Event(), asyncio.Event()

    async def caught_up(_: Dispatcher) -> None:
        called.set()
        await done.wait()

    monkeypatch.setattr(Dispatcher, "wait_for_endpoints_applied", caught_up)
    pending_call = asyncio.create_task(manager.call("GET", f"{PATH}/ready"))
    await called.wait()
    assert not pending_call.done()
    done.set()
    assert await pending_call == (200, {})


async def test_config_shared_by_two_routes_is_released_with_the_service(manager: Api) -> None:
    page = (await manager.post("/configs/create", {"Name": "page", "Data": "PGI+"}))["ID"]
    errors = {"Errors": {"503": page, "404": page}}
    id = await create(manager, "web", Web=[{**SHOP, **errors}, {"Host": "www.example.com", **errors}])
    assert (await manager.expect_error("DELETE", f"/configs/{page}"))[0] == 400
    assert await manager.call("DELETE", f"/services/{id}") == (200, None)
    assert await manager.call("DELETE", f"/configs/{page}") == (204, None)


async def test_node_errors_are_reported_only_for_their_route(manager: Api) -> None:
    await create(manager, "good", Web=[SHOP])
    await create(manager, "bad", Web=[{"Host": "bad.example.com", "Raw": ["no such thing"]}])
    node = next(iter(manager.store.view().all(Node)))
    description = replace(node.description, raw_config_errors={"bad.example.com": "unknown keyword 'no'"})
    description = replace(description, route_errors={"bad.example.com": "the route is disabled"})
    await manager.store.commit([PutObject(replace(node, description=description))])
    errors = {route["Service"]: route["Troubles"] for route in await manager.get(PATH)}
    assert "haproxy_config was rejected: unknown keyword 'no'" in errors["bad"]
    assert "the route is disabled" in errors["bad"]
    assert not any("haproxy_config" in error or "disabled" in error for error in errors["good"])


async def test_status_names_the_route_that_is_at_its_share(manager: Api) -> None:
    await create(manager, "shop", Web=[SHOP])
    await create(manager, "chat", Web=[{"Host": "chat.example.com"}])
    node = next(iter(manager.store.view().all(Node)))
    description = replace(node.description, routes_at_share=["chat.example.com"])
    await manager.store.commit([PutObject(replace(node, description=description))])

    problems = {route["Service"]: " ".join(route["Troubles"]) for route in await manager.get(PATH)}
    assert "full share" in problems["chat"]
    assert "full share" not in problems["shop"]
    assert "chat.example.com: the route holds its full share" in str(await manager.get("/shoal/v1/cluster/status"))


async def test_only_the_first_route_or_port_replaces_tasks(manager: Api) -> None:
    """The tasks are replaced because the running ones are not on a network that other nodes can route to."""
    id = await create(manager, "web")
    versions = []
    for fields in ({"Web": [SHOP]}, {"Web": [SHOP], "EndpointSpec": {"Ports": [{"TargetPort": 80}]}}, {}):
        inspected = await manager.get(f"/services/{id}")
        version = str(inspected["Version"]["Index"])
        await manager.post(
            f"/services/{id}/update", make_service_spec(**fields), {"User-Agent": "shoal"}, version=version
        )
        await manager.settle()
        service = manager.store.view().get(Service, id)
        assert service is not None
        versions.append(service.spec_version.index)
    assert versions == [2, 2, 2]


async def test_route_list_shows_targets_and_errors(manager: Api) -> None:
    id = await create(manager, "web", Web=[SHOP], Labels={"shoal.web": "web.internal", "shoal.web.port": "8000"})
    shop, internal = await manager.get(PATH)
    assert (shop["URL"], shop["Service"], shop["Port"]) == ("https://shop.example.com", "web", 0)
    assert shop["Troubles"] == [NO_TASK, "certificate issuance is pending"]
    assert (internal["Address"], internal["Port"], internal["Troubles"]) == ("web.internal", 8000, [NO_TASK])
    assert (shop["Pending"], internal["Pending"]) == (True, False)

    (task,) = manager.store.view().find(Task, "service", id)
    running = TaskStatus(state=TaskState.RUNNING, timestamp=task.created_at)
    node = manager.store.view().get(Node, NODE)
    assert node is not None
    failing_node = replace(node, description=replace(node.description, proxy_error="nginx uses port 443"))
    await manager.store.commit([PutObject(replace(task, status=running)), PutObject(failing_node)])
    shop, internal = await manager.get(PATH)
    assert (
        shop["Troubles"][0]
        == "the image does not expose exactly one TCP port: specify one, such as shop.example.com:8000"
    )
    assert internal["Troubles"] == ["node node0: nginx uses port 443"]
    assert internal["Nodes"] == {"node0": "nginx uses port 443"}
    assert "point DNS only at other nodes" in internal["Steps"]["node node0: nginx uses port 443"]


async def test_route_list_shows_pending_health_check_and_unicode_names(manager: Api) -> None:
    plain, shop = {"Host": "10.0.0.1", "TLS": "off"}, {"Host": "xn--bcher-kva.example", "Path": "/neu"}
    id = await create(manager, "web", Web=[plain, shop])
    (task,) = manager.store.view().find(Task, "service", id)
    starting = TaskStatus(state=TaskState.STARTING, timestamp=task.created_at, healthy=False)
    await manager.store.commit([PutObject(replace(task, status=starting))])
    plain, shop = await manager.get(PATH)
    assert (plain["URL"], plain["Troubles"]) == ("http://10.0.0.1", ["no task is ready: waiting for health check"])
    assert (shop["URL"], shop["Shown"]) == ("https://xn--bcher-kva.example/neu", "https://bücher.example/neu")


async def test_route_with_custom_certificate_reports_its_status(manager: Api, tmp_path: Path) -> None:
    """The route list warns before the certificate expires, and exposes no key or password."""
    ca = CertificateAuthority(tmp_path / "ca")

    async def create_route(text: str, **fields: Any) -> Any:
        name = f"pair{len(manager.store.view().all(Secret))}"
        await manager.post("/secrets/create", {"Name": name, "Data": b64encode(text.encode()).decode()})
        await create(manager, name, Web=[{"Host": f"{name}.example.com", "Certificate": name, **fields}])
        return (await manager.get(PATH))[-1]

    def issue_pem(name: str, days: tuple[int, int]) -> str:
        return "".join(
            file.read_text() for file in reversed(ca.issue(name, use="server", host="*.example.com", days=days))
        )

    good = await create_route(issue_pem("good", (1, 89)), Strip=True, Rate="20/s", Users=["ann:$2y$05$x"])
    assert good["Settings"] == {"Certificate": "pair0", "Strip": True, "Rate": "20/s", "Users": ["ann"]}
    assert good["Certificate"]["Issuer"] == "test CA"
    assert good["Certificate"]["Until"] == good["Until"]
    assert good["Troubles"] == [NO_TASK]
    expiring = await create_route(issue_pem("ending", (80, 10)))
    assert expiring["Troubles"][1].startswith("the certificate of secret pair1 expires in 10 days: ")
    invalid = await create_route("no certificate")
    assert invalid["Certificate"] is None
    assert invalid["Troubles"][1].startswith("secret pair2 contains no valid certificate")


async def test_checking_a_custom_certificate_does_not_retain_its_key(manager: Api, tmp_path: Path) -> None:
    files = CertificateAuthority(tmp_path / "ca").issue("own", use="server", host="shop.example.com", days=(1, 89))
    pem = b"".join(file.read_bytes() for file in files)
    secret = Secret(id="own", spec=SecretSpec(name="own", data=pem))
    route = WebRoute(host="shop.example.com", certificate=secret.id)
    await manager.store.commit([PutObject(Secret(id=secret.id, spec=SecretSpec(name="own")))])

    references = sys.getrefcount(pem)
    assert inspect_custom_certificate(manager.store.view(), route, secret.id, lambda _: secret).certificate
    assert sys.getrefcount(pem) == references


async def test_custom_certificate_is_the_one_that_matches_the_key(manager: Api, tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path / "ca")
    other, _ = (file.read_text() for file in ca.issue("other", use="server", days=(80, 10)))
    own, key = (file.read_text() for file in ca.issue("own", use="server", host="a.example.com", days=(1, 89)))
    for name, text in (("a", other + own + key), ("b", other + key)):
        await manager.post("/secrets/create", {"Name": name, "Data": b64encode(text.encode()).decode()})
        await create(manager, name, Web=[{"Host": f"{name}.example.com", "Certificate": name}])
    reordered, mismatched = await manager.get(PATH)
    assert reordered["Troubles"] == [NO_TASK]
    assert mismatched["Troubles"][1].startswith("secret b contains no valid certificate")


async def test_custom_certificate_for_another_hostname_is_reported_for_every_path(manager: Api, tmp_path: Path) -> None:
    files = CertificateAuthority(tmp_path / "ca").issue("own", use="server", host="other.example.com", days=(1, 89))
    pem = b"".join(file.read_bytes() for file in files)
    await manager.post("/secrets/create", {"Name": "own", "Data": b64encode(pem).decode()})
    await create(manager, "web", Web=[{**SHOP, "Certificate": "own"}, {**SHOP, "Path": "/api"}])
    error = "the certificate of secret own is not valid for shop.example.com"
    assert [error in " ".join(route["Troubles"]) for route in await manager.get(PATH)] == [True, True]
    findings = create_finder(manager.context, manager.store.view()).check_all()
    finding = next(each for each in findings if each.kind is Kind.CERTIFICATE_SECRET)
    assert error in finding.text


@pytest.mark.parametrize(
    ("days_left", "directory", "errors"),
    [
        (1, "", []),
        (-1, "", ["the certificate has expired, and renewal is pending"]),
        (1, "https://staging.example/dir", ["the certificate is from the previous CA, and renewal is pending"]),
    ],
)
async def test_route_is_ok_only_with_an_unexpired_certificate_from_the_current_ca(
    manager: Api, days_left: int, directory: str, errors: list[str]
) -> None:
    await create(manager, "web", Web=[SHOP])
    spec = WebCertificateSpec(name="shop.example.com", names=["shop.example.com"])
    expiry = manager.store.view().now + timedelta(days=days_left)
    issued = WebCertificate(id="c1", spec=spec, chain="pem", not_after=expiry, directory=directory)
    await manager.store.commit([PutObject(issued)])
    [route] = await manager.get(PATH)
    assert route["Troubles"] == [NO_TASK, *errors]


async def test_route_list_reports_certificate_errors_of_redirect_hostnames(manager: Api) -> None:
    await create(manager, "web", Web=[{**SHOP, "Also": ["old.example.com", "www.example.com"]}])
    spec = WebCertificateSpec(name="old.example.com", names=["old.example.com"])
    await manager.store.commit([PutObject(WebCertificate(id="c1", spec=spec, error="connection refused"))])
    [route] = await manager.get(PATH)
    assert route["Troubles"] == [NO_TASK, "certificate issuance is pending", "old.example.com: connection refused"]
    await create(manager, "wiki", Web=[{"Host": "wiki.internal", "Also": ["wiki.example.com", "w.internal"]}])
    [_, error] = (await manager.get(PATH))[-1]["Troubles"]
    assert error.startswith("wiki.example.com gets no certificate")


async def test_dns_settings_and_eab_key_apply_to_the_current_provider_and_key_id(manager: Api) -> None:
    for request, flag in (({"DNSSettings": {"token": "new"}}, "--dns"), ({"BindingKey": "new"}, "--eab-key-id")):
        status, text = await manager.expect_error("POST", f"{PATH}/settings", request)
        assert (status, flag in text) == (400, True)
    initial = {"DNS": "/bin/hook", "DNSSettings": {"token": "old"}, "Binding": "id", "BindingKey": "old"}
    await manager.call("POST", f"{PATH}/settings", initial)
    await manager.call("POST", f"{PATH}/settings", {"DNSSettings": {"token": "new"}, "BindingKey": "new"})
    config = get_web_config(manager.store.view())
    assert manager.vault.unseal(DNS_SETTINGS_SEAL_ID, config.sealed_dns) == b'{"token":"new"}'
    assert manager.vault.unseal(BINDING_KEY_SEAL_ID, config.sealed_binding_key) == b"new"


@pytest.mark.parametrize(
    ("update", "expected"),
    [
        ({"DNS": "/bin/hook", "Email": "ops@example.com"}, b'{"token":"old"}'),
        ({"DNS": "/bin/hook", "DNSSettings": {}}, b"{}"),
        ({"DNS": "/bin/other"}, b"{}"),
    ],
)
async def test_dns_settings_are_kept_only_for_the_same_provider(
    manager: Api, update: dict[str, object], expected: bytes
) -> None:
    await manager.call("POST", f"{PATH}/settings", {"DNS": "/bin/hook", "DNSSettings": {"token": "old"}})
    await manager.call("POST", f"{PATH}/settings", update)
    assert manager.vault.unseal(DNS_SETTINGS_SEAL_ID, get_web_config(manager.store.view()).sealed_dns) == expected


async def test_service_lists_urls_only_while_a_node_serves_them(manager: Api) -> None:
    await create(manager, "web", Web=[SHOP, {"Host": "web.internal", "TLS": "off", "Path": "/a"}])
    urls = ["https://shop.example.com", "http://web.internal/a"]
    assert (await manager.get("/services/web"))["URLs"] == urls
    (listed,) = await manager.get("/services")
    assert listed["URLs"] == urls
    node = manager.store.view().get(Node, NODE)
    assert node is not None
    await manager.store.commit(
        [PutObject(replace(node, description=replace(node.description, proxy_error="nginx uses port 443")))]
    )
    assert "URLs" not in await manager.get("/services/web")


async def test_plan_shows_routes(manager: Api) -> None:
    async def field_changes(**web: Any) -> dict[str, tuple[str, str]]:
        body = {"Project": {"services": {"web": {"image": "busybox", **web}}}}
        plan = await manager.post("/shoal/v1/cluster/stacks/shop", body)
        return {field["Name"]: (field.get("Old", ""), field.get("New", "")) for field in plan["Steps"][-1]["Shown"]}

    assert (await field_changes(**{"x-shoal": {"web": "shop.example.com"}}))["x-shoal.web"] == (
        "",
        "https://shop.example.com",
    )
    labels = {"shoal.web": "shop.example.com, http://shop.example.com/old"}
    changed = await field_changes(deploy={"labels": labels})
    assert changed["x-shoal.web"] == (
        "https://shop.example.com",
        "https://shop.example.com, http://shop.example.com/old",
    )


def traefik_labels(host: str, **fields: str) -> dict[str, str]:
    return {"traefik.enable": "true", "traefik.http.routers.r.rule": f"Host(`{host}`)"} | {
        f"traefik.http.{name.replace('__', '.')}": value for name, value in fields.items()
    }


async def set_label_source(manager: Api, labels: str) -> None:
    await manager.call("POST", f"{PATH}/settings", {"Labels": labels})
    await manager.settle()


async def test_traefik_labels_create_routes_only_while_enabled(manager: Api) -> None:
    """Enabling the labels replaces the tasks, which must join the network that the proxies route over."""
    id = await create(manager, "web", Labels=traefik_labels("shop.example.com"))
    await create(
        manager, "old", TaskTemplate={"ContainerSpec": {"Image": "x", "Labels": traefik_labels("old.example.com")}}
    )
    await create(manager, "other", Labels={"a": "b"})
    await create(manager, "same", Labels=traefik_labels("old.example.com"))

    def version(name: str) -> int:
        return next(
            inspected for inspected in manager.store.view().all(Service) if inspected.spec.name == name
        ).spec_version.index

    assert await manager.get(PATH) == []
    status, text = await manager.expect_error("POST", f"{PATH}/settings", {"Labels": "traefik"})
    assert status == 409
    assert text.startswith("cannot enable Traefik labels because of service same: route old.example.com is already")
    assert await manager.get(PATH) == []
    await manager.call("DELETE", "/services/same")
    await set_label_source(manager, "traefik")
    assert [route["URL"] for route in await manager.get(PATH)] == [
        "https://old.example.com",
        "https://shop.example.com",
    ]
    assert [version(name) for name in ("web", "old", "other")] == [2, 2, 1]
    status, text = await manager.expect_error("POST", "/services/create", make_service_spec("more", Web=[SHOP]))
    assert (status, text.partition(":")[0]) == (
        400,
        f"route shop.example.com is already in use by service 'web' ({id})",
    )
    created = await manager.post(
        "/services/create",
        make_service_spec("new", Labels=traefik_labels("new.example.com", routers__r__service="a@file")),
    )
    router = "traefik.http.routers.r is skipped: service a@file is not defined in these labels"
    assert created["Warnings"][::2] == [router, "no routes were created from its Traefik labels"]

    inspected = await manager.get(f"/services/{id}")
    await manager.post(f"/services/{id}/update", make_service_spec("web"), version=str(inspected["Version"]["Index"]))
    await set_label_source(manager, "")
    assert await manager.get(PATH) == []
    current_version = str((await manager.get(f"/services/{id}"))["Version"]["Index"])
    await manager.post(f"/services/{id}/update", make_service_spec("web"), version=current_version, rollback="previous")
    assert await manager.get(PATH) == [], "a rollback restores the labels, but not the routes derived from them"


async def test_expiring_client_ca_is_reported_unless_it_has_a_successor(manager: Api) -> None:
    old, _ = make_root_ca(end=timedelta(hours=3))
    renewed, _ = make_root_ca(end=timedelta(days=365))
    for name, bundle in (("old", old), ("both", old + renewed)):
        await manager.post("/secrets/create", {"Name": name, "Data": b64encode(bundle.encode()).decode()})
        await create(manager, name, Web=[{"Host": f"{name}.example.com", "ClientCA": name}])
    findings = create_finder(manager.context, manager.store.view()).check_all()
    finding = next(each for each in findings if each.kind is Kind.CERTIFICATE_SECRET)
    assert finding.text == "the certificate of client CA old expires in 3 hours"


async def test_trusted_headers_are_stored_in_their_usual_spelling(manager: Api) -> None:
    await manager.call("POST", f"{PATH}/settings", {"TrustedHeaders": ["x-forwarded-HOST", "X-Forwarded-Host"]})
    await manager.call("POST", f"{PATH}/settings", {"Trusted": ["10.1.0.0/16"]})
    assert (await manager.get(f"{PATH}/settings"))["TrustedHeaders"] == ["X-Forwarded-Host"]

    await manager.call("POST", f"{PATH}/settings", {"TrustedHeaders": []})
    assert (await manager.get(f"{PATH}/settings"))["TrustedHeaders"] == []


async def test_proxies_drop_unnamed_headers_only_once_all_managers_accept_names(manager: Api) -> None:
    await manager.call("POST", f"{PATH}/settings", {"Trusted": ["10.1.0.0/16"], "HealthPort": 8404})
    (current,) = manager.store.view().find(Node, "role", "manager")
    engine = replace(current.description.engine, engine_version="28.0.0+shoal.0.8.0")
    older = replace(current, description=replace(current.description, engine=engine))
    assert build_proxy_settings(manager.store.view(), lambda secret: secret).trusted_headers == []

    await manager.store.commit([PutObject(older)])
    assert build_proxy_settings(manager.store.view(), lambda secret: secret).trusted_headers is None
    assert affected_proxy_object_ids(ObjectChange(older, current)) == (SETTINGS_ID,)


@pytest.mark.parametrize(
    "name",
    [
        "",
        "Host",
        "X-Forwarded-",
        "X-Forwarded-For",
        "X-Forwarded-A,X-Forwarded-B",
        "X-Forwarded-A\n",
        "X-Forwarded-\u212a",
    ],
)
async def test_invalid_trusted_header_changes_no_setting(manager: Api, name: str) -> None:
    before = await manager.get(f"{PATH}/settings")
    request = {"Trusted": ["10.1.0.0/16"], "TrustedHeaders": [name]}
    status, text = await manager.expect_error("POST", f"{PATH}/settings", request)
    assert status == 400
    assert "header" in text
    assert await manager.get(f"{PATH}/settings") == before


async def test_trusted_headers_wait_for_all_managers_to_be_upgraded(manager: Api) -> None:
    node = next(iter(manager.store.view().all(Node)))
    engine = replace(node.description.engine, engine_version="28.0.0+shoal.0.8.0")
    await manager.store.commit([PutObject(replace(node, description=replace(node.description, engine=engine)))])
    status, text = await manager.expect_error("POST", f"{PATH}/settings", {"TrustedHeaders": ["X-Forwarded-Host"]})
    assert status == 409
    assert "shoal cluster upgrade" in text


async def test_health_port_must_be_free_and_is_then_reserved(manager: Api) -> None:
    def publishing(port: int) -> dict[str, object]:
        return {
            "Name": f"app{port}",
            "TaskTemplate": {"ContainerSpec": {"Image": "app"}},
            "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": port}]},
        }

    await manager.call("POST", "/services/create", publishing(8080))
    for port, problem in ((8080, "service app8080"), (30000, "automatically published"), (70000, "invalid")):
        _, text = await manager.expect_error("POST", f"{PATH}/settings", {"HealthPort": port})
        assert problem in text

    assert await manager.call("POST", f"{PATH}/settings", {"HealthPort": 8404}) == (204, None)
    _, text = await manager.expect_error("POST", "/services/create", publishing(8404))
    assert "the health URL" in text


@pytest.mark.parametrize("email", ["not-an-email", "ops@", "a b@example.com", "mailto:ops@example.com"])
async def test_invalid_acme_contact_is_rejected_unless_it_is_stored(manager: Api, email: str) -> None:
    status, text = await manager.expect_error("POST", f"{PATH}/settings", {"Email": email})
    assert (status, "invalid contact" in text) == (400, True)

    (cluster,) = manager.store.view().all(Cluster)
    await manager.store.commit([PutObject(replace(cluster, web=replace(cluster.web, email=email)))])
    assert (await manager.call("POST", f"{PATH}/settings", {"Email": email}))[0] == 204


@pytest.mark.parametrize("email", ["ops@localhost", "a@example.com,b@example.com", ""])
async def test_acme_contact_needs_no_public_domain(manager: Api, email: str) -> None:
    assert (await manager.call("POST", f"{PATH}/settings", {"Email": email}))[0] == 204


@pytest.mark.parametrize(
    ("address", "port", "field"),
    [
        ("shop.example.com/api", "8000", None),
        ("http://shop.example.com:80", "", None),
        ("my shop.example.com", "", "Address"),
        ("shop.example.com:99999", "", "Address"),
        ("shop.example.com", "99999", "Port"),
        ("shop.example.com", "http", "Port"),
    ],
)
async def test_route_check_names_the_invalid_field(manager: Api, address: str, port: str, field: str | None) -> None:
    async with manager.client.get(f"{PATH}/check", params={"address": address, "port": port}) as response:
        assert (response.ok, response.headers.get("Shoal-Error-Field")) == (field is None, field)
