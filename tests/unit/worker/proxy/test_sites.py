"""Tests deriving the proxy's sites and servers from service endpoints."""

from common.model import WebRoute
from common.protocol.wire import Backend, ServiceEndpoint
from worker.proxy.sites import build_proxy_sites, compute_task_weights


def endpoint(id: str, *web: WebRoute, count: int = 1, web_port: int = 0) -> ServiceEndpoint:
    backends = [
        Backend(task_id=f"{id}{n}", address=f"10.0.{id[1:]}.{n}", address6=f"fd00::{n}", web_port=web_port)
        for n in range(count)
    ]
    return ServiceEndpoint(service_id=id, service_name=id, network_id="n", web=[*web], backends=backends)


def test_tasks_use_their_exposed_port_unless_the_route_sets_one() -> None:
    endpoints = [endpoint("s1", WebRoute(host="a.test"), WebRoute(host="b.test", port=8000), web_port=3000)]
    assert compute_task_weights(build_proxy_sites(endpoints), endpoints) == {
        ("a.test", "s1"): {"10.0.1.0:3000": 1},
        ("b.test", "s1"): {"10.0.1.0:8000": 1},
    }
    assert compute_task_weights(build_proxy_sites(endpoints), endpoints, lambda address: ":" in address)[
        "b.test", "s1"
    ] == {"[fd00::0]:8000": 1}
    portless = [endpoint("s1", WebRoute(host="a.test"))]
    assert compute_task_weights(build_proxy_sites(portless), portless) == {("a.test", "s1"): {}}


def test_shared_route_is_split_by_weight_regardless_of_task_count() -> None:
    endpoints = [
        endpoint("s1", WebRoute(host="a.test", port=80, weight=10), count=5),
        endpoint("s2", WebRoute(host="a.test", port=80, weight=90)),
    ]
    (site,) = build_proxy_sites(endpoints)
    assert [pool.service_id for pool in site.pools] == ["s2", "s1"]
    weights = compute_task_weights((site,), endpoints)
    assert sum(weights["a.test", "s2"].values()) == 256
    assert sum(weights["a.test", "s1"].values()) == 5 * 6


def test_route_without_a_weight_goes_to_a_single_service() -> None:
    endpoints = [endpoint("s1", WebRoute(host="a.test", weight=1)), endpoint("s2", WebRoute(host="a.test"))]
    assert [pool.service_id for site in build_proxy_sites(endpoints) for pool in site.pools] == ["s2"]


def test_routes_with_different_paths_get_distinct_site_names() -> None:
    endpoints = [endpoint("s1", *(WebRoute(host="*.a.test", path=path) for path in ("", "/b c", "/b_c")))]
    names = [site.name for site in build_proxy_sites(endpoints)]
    assert len({*names}) == 3
    assert names[0] == "_.a.test"
