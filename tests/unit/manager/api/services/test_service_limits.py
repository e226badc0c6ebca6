"""The volumes, routes, error pages and placement preferences of a service are limited."""

from base64 import b64encode
from typing import Any

import pytest
from msgspec.structs import replace

from common import limits
from common.model import Cluster, WebConfig
from common.traefik.labels import translate_traefik_labels
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.stack_specs import stack_service_spec


def spec_with_volumes(count: int) -> dict[str, Any]:
    return stack_service_spec(
        Mounts=[{"Type": "volume", "Source": f"v{number}", "Target": f"/v{number}"} for number in range(count)]
    )


async def test_service_with_too_many_volumes_is_rejected(manager: Api) -> None:
    status, message = await manager.expect_error("POST", "/services/create", spec_with_volumes(251))
    assert status == 400
    assert message.startswith("service shop_web mounts 251 volumes, but the limit is 250")


async def test_service_over_the_limit_can_be_updated_but_not_grow(
    manager: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    await manager.post("/services/create", spec_with_volumes(3))
    monkeypatch.setattr(limits, "_current", limits.InputLimits(volumes=2))
    for count, expected in ((4, 400), (3, 200)):
        version = str((await manager.get("/services/shop_web"))["Version"]["Index"])
        status, _ = await manager.call("POST", "/services/shop_web/update", spec_with_volumes(count), version=version)
        assert status == expected


HOSTS = [f"h{number}.example.com" for number in range(501)]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"Web": [{"Host": host} for host in HOSTS]}, "has 501 routes"),
        ({"Web": [{"Host": HOSTS[0], "Also": HOSTS[1:]}]}, "has 501 routes"),
        ({"Labels": {"shoal.web": ",".join(HOSTS)}}, "has 501 routes"),
        ({"Labels": {"shoal.web": HOSTS[0], "shoal.web.redirect_from": ",".join(HOSTS[1:])}}, "has 501 routes"),
        ({"Labels": {"traefik.http.routers.a.rule": " || ".join(f"Host(`{h}`)" for h in HOSTS)}}, "has 501 routes"),
        ({"Web": [{"Host": host, "Allow": ["10.0.0.0/8"] * 1000} for host in HOSTS[:21]]}, "has 21000 entries"),
        ({"Labels": {"shoal.web": ",".join(HOSTS[:21]), "shoal.web.allow": "10.0.0.0/8," * 1000}}, "has 21000 entries"),
    ],
)
async def test_service_with_too_many_routes_is_rejected(manager: Api, fields: dict[str, Any], expected: str) -> None:
    (cluster,) = manager.store.view().all(Cluster)
    await manager.store.commit([PutObject(replace(cluster, web=WebConfig(traefik=True)))])
    status, message = await manager.expect_error("POST", "/services/create", stack_service_spec() | fields)
    assert status == 400
    assert message.startswith(f"service shop_web {expected}")


@pytest.mark.parametrize(("size", "expected"), [(60 << 10, 201), ((60 << 10) + 1, 400)])
async def test_error_page_size_is_limited(manager: Api, size: int, expected: int) -> None:
    await manager.post("/configs/create", {"Name": "page", "Data": b64encode(bytes(size)).decode()})
    spec = stack_service_spec() | {"Web": [{"Host": "example.com", "Errors": {"503": "page"}}]}
    status, response = await manager.call("POST", "/services/create", spec)
    assert status == expected
    assert status == 201 or "the 503 error page of route example.com has 61441 bytes" in response["message"]


def test_nested_traefik_chains_are_limited() -> None:
    labels = {
        "traefik.http.routers.a.rule": "Host(`example.com`)",
        "traefik.http.routers.a.middlewares": "outer",
        "traefik.http.middlewares.outer.chain.middlewares": ",".join(["inner"] * 20),
        "traefik.http.middlewares.inner.chain.middlewares": ",".join(["gzip"] * 20),
        "traefik.http.middlewares.gzip.compress": "true",
    }
    routes, notes, _ = translate_traefik_labels(frozenset(labels.items()))
    assert [route.maintenance for route in routes] == [True]
    assert "it has more than 100 middlewares" in notes[0]


async def test_placement_preferences_are_limited(manager: Api) -> None:
    placement = {"Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}] * 51}
    _, message = await manager.expect_error(
        "POST", "/services/create", stack_service_spec(task={"Placement": placement})
    )
    assert message == "service shop_web has 51 placement preferences, but the limit is 50"
