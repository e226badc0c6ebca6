"""Tests that a wildcard grant takes no requests from a stack outside the user's own."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.auth.caller import DEPLOY, Caller
from common.model import Cluster, User, UserSpec
from manager.findings.exposure import find_shared_hostnames
from manager.store.base import PutObject
from tests.harness.api_requests import forwarded_headers
from tests.unit.manager.api.api import Api

STACKS = "/shoal/v1/cluster/stacks"
DEV = forwarded_headers(Caller("dev", DEPLOY, ("shop", "blog")))
LOGIN = "bank.example.com:80/login"


def project(*routes: Any, **settings: Any) -> dict[str, Any]:
    return {"Project": {"services": {"web": {"image": "web:1", "x-shoal": {"web": [*routes]}, **settings}}}}


async def grant(manager: Api, *patterns: str) -> None:
    spec = UserSpec(name="dev", role=DEPLOY, stacks=["shop", "blog"], web=[*patterns])
    user = manager.store.view().get(User, "dev") or User(id="dev", spec=spec)
    await manager.store.commit([PutObject(replace(user, spec=spec))])


@pytest.fixture(autouse=True)
async def bank(manager: Api) -> None:
    (cluster,) = manager.store.view().all(Cluster)
    await manager.store.commit([PutObject(replace(cluster, web=replace(cluster.web, traefik=True)))])
    await grant(manager, "*.example.com")
    site = {"address": "bank.example.com:80", "redirect_from": ["old.example.com"]}
    front_page = {"address": "www.us.example.com:80", "exact": True, "forward_auth": "https://sso.example.com/verify"}
    routes = (site, front_page, "api.eu.example.com:80/v1", "*.pages.example.com:80")
    await manager.post(f"{STACKS}/bank", project(*routes))


TRAEFIK = {
    "traefik.enable": "true",
    "traefik.http.routers.a.rule": "Host(`bank.example.com`) && PathPrefix(`/login`)",
    "traefik.http.services.a.loadbalancer.server.port": "80",
}
CLAIMS = {
    "path": project(LOGIN),
    "case": project("BANK.example.com:80/login"),
    "path of a redirect": project("old.example.com:80/login"),
    "redirect": project({"address": "shop.example.com:80", "redirect_from": ["api.eu.example.com"]}),
    "remaining paths": project("*.eu.example.com:80"),
    "paths below an exact route": project("*.us.example.com:80"),
    "login": project("sso.example.com:80"),
    "path of a wildcard": project("*.pages.example.com:80/login"),
    "label": project(deploy={"labels": {"shoal.web": LOGIN}}),
    "traefik": project(labels=TRAEFIK),
}


@pytest.mark.parametrize("claim", CLAIMS)
async def test_new_claim_is_refused(manager: Api, claim: str) -> None:
    status, message = await manager.expect_error("POST", f"{STACKS}/shop", CLAIMS[claim], DEV)
    assert status == 403
    assert "another stack" in message


async def test_service_update_cannot_claim_it(manager: Api) -> None:
    await manager.post(f"{STACKS}/shop", project("shop.example.com:80"), DEV)
    service = await manager.get("/services/shop_web")
    service["Spec"]["Labels"]["shoal.web"] = LOGIN
    path = f"/services/shop_web/update?version={service['Version']['Index']}"
    assert (await manager.call("POST", path, service["Spec"], DEV))[0] == 403


async def test_own_stacks_free_names_and_grants_by_name_are_allowed(manager: Api) -> None:
    await manager.post(
        f"{STACKS}/shop", project("shop.example.com:80", "*.example.com:80", "a.pages.example.com:80"), DEV
    )
    await manager.post(f"{STACKS}/blog", project("shop.example.com:80/blog"), DEV)
    await grant(manager, "*.example.com", "bank.example.com")
    await manager.post(f"{STACKS}/blog", project(LOGIN), DEV)
    assert not [*find_shared_hostnames(manager.store.view())]


async def test_existing_route_keeps_deploying_and_rolling_back_and_is_reported(manager: Api) -> None:
    await manager.post(f"{STACKS}/shop", project(LOGIN))
    await manager.post(f"{STACKS}/shop", project("bank.example.com:81/login", image="web:2"), DEV)
    assert (await manager.call("POST", f"{STACKS}/shop", project(LOGIN, "bank.example.com:80/pay"), DEV))[0] == 403
    (finding,) = find_shared_hostnames(manager.store.view())
    assert "bank.example.com/login of service shop_web" in finding.text

    for image in ("web:3", "web:4"):
        await manager.post(f"{STACKS}/shop", project("shop.example.com:80", image=image), DEV)
    assert (await manager.call("POST", f"{STACKS}/shop", project(LOGIN), DEV))[0] == 403
    await manager.post(f"{STACKS}/shop/rollback?to=1", None, DEV)
    assert [*find_shared_hostnames(manager.store.view())]


async def test_existing_passthrough_over_another_stacks_http_site_is_reported(manager: Api) -> None:
    await manager.post(f"{STACKS}/shop", project({"address": "*.ca.example.com:443", "tls": "passthrough"}), DEV)
    await manager.post(f"{STACKS}/blog", project("http://blog.ca.example.com:80"))
    assert not [*find_shared_hostnames(manager.store.view())]

    await manager.post(f"{STACKS}/wiki", project("http://wiki.ca.example.com:80"))
    (finding,) = find_shared_hostnames(manager.store.view())
    assert "route *.ca.example.com of service shop_web has TLS passthrough" in finding.text
