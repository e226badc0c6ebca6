"""Tests the check of HAProxy's version."""

from pathlib import Path

import pytest

from common.errors import Unavailable
from common.model import WebRoute
from worker.proxy.isolation import disable_unsupported_routes
from worker.proxy.plan import ProxyConfigPlan
from worker.proxy.sites import ProxySite, ServiceBackendPool
from worker.proxy.version import HAProxyVersion, check_haproxy_version


@pytest.mark.parametrize(
    ("output", "error"),
    [("HA-Proxy version 2.2.9-2", "HAProxy 2.2 is too old: install version 2.6"), ("", "reported no version")],
)
async def test_unusable_haproxy_is_reported(
    output: str, error: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "haproxy").write_text(f"#!/bin/sh\necho {output}\n")
    (tmp_path / "haproxy").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(Unavailable, match=error):
        await check_haproxy_version()


def test_haproxy_2_4_disables_only_the_routes_that_it_cannot_serve() -> None:
    routes = WebRoute(host="a"), WebRoute(host="b", login="https://a/"), WebRoute(host="c", max_body=1)
    plan = ProxyConfigPlan(sites=tuple(ProxySite(route.host, (ServiceBackendPool("s1", route),)) for route in routes))
    usable, errors = disable_unsupported_routes(plan, HAProxyVersion(2, 4))
    assert [site.route.maintenance for site in usable.sites] == [False, True, True]
    assert "forward_auth requires HAProxy 2.6" in errors["b"]
    assert disable_unsupported_routes(plan, HAProxyVersion(2, 6)) == (plan, {})
