"""Tests route updates to a running HAProxy, and the assignment of backends to routes."""

from common.model import WebRoute
from worker.proxy.hot_update import haproxy_map_update_commands
from worker.proxy.sites import ProxySite, ServiceBackendPool
from worker.proxy.spare_backends import MIN_SPARE_BACKENDS, HAProxyBackendAllocator, route_has_default_settings


def site(host: str) -> ProxySite:
    return ProxySite(host, (ServiceBackendPool("s1", WebRoute(host=host)),))


def assign_backends(backends: HAProxyBackendAllocator, *hosts: str) -> list[str]:
    return [assigned.name for assigned in backends.assign([site(host) for host in hosts])]


def test_map_entries_are_added_before_old_ones_are_deleted() -> None:
    before = {"routes": b"a/ one\nb/x;y/ two\n", "proved": b""}
    after = {"routes": b"a/ three\n", "proved": b"b;y yes\n"}
    assert [*haproxy_map_update_commands(before, after)] == [
        "set map routes a/ three",
        r"add map proved b\;y yes",
        r"del map routes b/x\;y/",
    ]
    assert [*haproxy_map_update_commands(after, after)] == []


def test_routes_keep_their_backends_and_none_is_reused() -> None:
    backends = HAProxyBackendAllocator({})
    assert assign_backends(backends, "a", "b") == ["a", "b"]
    assert assign_backends(backends, "a", "c") == ["a", "spare.0"]
    assert assign_backends(backends, "a", "b", "c") == ["a", "spare.1", "spare.0"]
    assert [assigned.name for assigned in backends.spare_sites()] == [
        f"spare.{number}" for number in range(2, 2 + MIN_SPARE_BACKENDS)
    ]
    assert assign_backends(HAProxyBackendAllocator({"a": "a", "c": "spare.7"}), "c", "d") == ["spare.7", "spare.8"]


def test_backends_are_retained_until_assignments_are_confirmed() -> None:
    backends = HAProxyBackendAllocator({"a": "spare.7"})
    assert backends.assign([], forget=False) == ()
    assert assign_backends(backends, "a") == ["spare.7"]


def test_only_routes_without_custom_settings_fit_a_spare_backend() -> None:
    assert route_has_default_settings(
        WebRoute(host="a", path="/x", port=80, redirect_from=["b"], exact=True, certificate="c1")
    )
    assert not any(
        map(route_has_default_settings, [WebRoute(host="a", tls="off"), WebRoute(host="a", haproxy_config=["x"])])
    )
