"""Requests for a Traefik router whose access control is unsupported never fall through to another route."""

import pytest

from tests.unit.common.traefik.test_traefik import parse_labels

SITE = "routers.site.rule=Host(`a.example`)\nrouters.site.entrypoints=websecure"
ADMIN = "routers.admin.rule=Host(`a.example`) && PathPrefix(`/admin`)"
SSO = "routers.admin.middlewares=sso@file"


def read_routes(*labels: str) -> dict[str, str]:
    return {
        route.host_path: "blocked" if route.maintenance else "open" for route in parse_labels("\n".join(labels)).routes
    }


@pytest.mark.parametrize(
    "labels",
    [
        SSO,
        "routers.admin.middlewares=m\nmiddlewares.m.forwardauth.address=http://auth",
        "routers.admin.middlewares=m\nmiddlewares.m.basicauth.usersfile=/users",
        "routers.admin.middlewares=c\nmiddlewares.c.chain.middlewares=m\nmiddlewares.m.plugin.x.key=y",
        "routers.admin.middlewares=m\nmiddlewares.m.basicauth.users=ann:x\nrouters.admin.entrypoints=main",
        "routers.admin.tls.options=mutual@file",
        "routers.admin.service=noop@internal",
        "routers.admin.middlewares=m\nmiddlewares.m.addprefix.prefix=/v1",
        "routers.admin.middlewares=https-redirect-and-auth@file",
        "routers.admin.middlewares=m\nmiddlewares.m.ipallowlist.sourcerange=10.0.0.0/8\nmiddlewares.m.ipallowlist.ipstrategy.depth=1",
    ],
)
def test_protected_path_is_blocked(labels: str) -> None:
    assert read_routes(SITE, ADMIN, labels) == {"a.example": "open", "a.example/admin": "blocked"}


def test_protected_path_is_blocked_if_another_service_has_the_host() -> None:
    assert read_routes(ADMIN, SSO) == {"a.example/admin": "blocked"}


def test_warning_names_the_blocked_route() -> None:
    assert parse_labels(f"{SITE}\n{ADMIN}\n{SSO}").notes[-1].startswith("a.example/admin responds with status 503")


@pytest.mark.parametrize(
    ("rule", "blocked"),
    [
        ("Host(`a.example`) && PathPrefix(`/admin`) && Method(`POST`)", "a.example/admin"),
        ("Host(`a.example`) && PathPrefix(`/admin`) && !(Path(`/admin/ping`) || !Method(`GET`))", "a.example/admin"),
        ("PathPrefix(`/admin`)", "a.example/admin"),
        ("HostRegexp(`.+`) && PathPrefix(`/admin`)", "a.example/admin"),
        ("Host(`a.example`) && PathRegexp(`^/admin`)", "a.example"),
        ("Host(`a.example`) && PathPrefix(`/{area:admin}`)", "a.example"),
        ("Host(`a.example`) && PathPrefix(`/admin area`)", "a.example"),
        ("Host(`a.example`) && !PathPrefix(`/public`)", "a.example"),
        ("Host(`a.example`) && (", "a.example"),
    ],
)
def test_unsupported_rule_blocks_everything_that_it_could_match(rule: str, blocked: str) -> None:
    assert read_routes(SITE, f"routers.admin.rule={rule}", SSO) == {"a.example": "open", blocked: "blocked"}


def test_http_redirect_router_does_not_stand_in_for_the_protected_router() -> None:
    assert read_routes(
        "routers.http.rule=Host(`a.example`)\nrouters.http.entrypoints=web\nrouters.http.middlewares=redirect-to-https@file",
        "routers.admin.rule=Host(`a.example`)\nrouters.admin.entrypoints=websecure",
        SSO,
    ) == {"a.example": "blocked"}


@pytest.mark.parametrize(("priority", "expected"), [(0, "open"), (1000, "blocked")])
def test_longer_path_stays_open_only_if_it_has_priority(priority: int, expected: str) -> None:
    public = "routers.public.rule=Host(`a.example`) && PathPrefix(`/admin/public`)"
    routes = read_routes(ADMIN, SSO, f"routers.admin.priority={priority}", public)
    assert routes == {"a.example/admin": "blocked", "a.example/admin/public": expected}


def test_path_with_conflicting_access_rules_is_blocked() -> None:
    other = "routers.other.rule=Host(`a.example`) && Path(`/admin`)"
    auth = "routers.admin.middlewares=m\nmiddlewares.m.basicauth.users=ann:x"
    assert read_routes(SITE, ADMIN, auth, other) == {"a.example": "open", "a.example/admin": "blocked"}


@pytest.mark.parametrize(
    "labels",
    [
        f"routers.admin.rule=Host(`a.example`)\nrouters.admin.entrypoints=lan\n{SSO}",
        f"routers.admin.rule=Host(`a.example`)\nrouters.admin.entrypoints=web\n{SSO}",
        "routers.ws.rule=Host(`a.example`) && Header(`Upgrade`, `websocket`)\nrouters.ws.middlewares=m\nmiddlewares.m.compress=true",
    ],
)
def test_skipped_router_that_does_not_protect_a_route_leaves_it_open(labels: str) -> None:
    assert read_routes(SITE, labels) == {"a.example": "open"}


def test_protected_host_is_blocked_so_that_no_wildcard_route_serves_it() -> None:
    assert read_routes(SITE, "routers.admin.rule=Host(`b.example`)", SSO) == {
        "a.example": "open",
        "b.example": "blocked",
    }


def test_blocked_prefix_covers_longer_segments() -> None:
    longer = "routers.z.rule=Host(`a.example`) && Path(`/admins`)"
    assert read_routes(ADMIN, SSO, longer) == {"a.example/admin": "blocked", "a.example/admins": "blocked"}


@pytest.mark.parametrize(("entry_point", "scheme"), [("websecure", "https"), ("web", "http"), ("lan", "http")])
def test_blocked_route_keeps_the_routers_scheme(entry_point: str, scheme: str) -> None:
    (route,) = parse_labels(f"{ADMIN}\n{SSO}\nrouters.admin.entrypoints={entry_point}").routes
    assert route.url == f"{scheme}://a.example/admin"
