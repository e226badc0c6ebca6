"""Tests translating redirectRegex into routes. tests/release/traefik compares the resulting redirects with Traefik's."""

import pytest

from common.traefik.labels import TraefikRoutes
from tests.unit.common.traefik.test_traefik import parse_labels


def translate(regex: str, replacement: str, rule: str = "") -> TraefikRoutes:
    return parse_labels(f"""
        routers.a.rule=Host(`a.example`){rule}
        routers.a.middlewares=m
        middlewares.m.redirectregex.regex={regex}
        middlewares.m.redirectregex.replacement={replacement}
    """)


@pytest.mark.parametrize(
    ("regex", "replacement", "expected"),
    [
        (
            "https://(.*)/.well-known/(?:card|cal)dav",
            "https://${1}/dav/",
            {"/.well-known/carddav": "https://a.example/dav/", "/.well-known/caldav": "https://a.example/dav/"},
        ),
        ("(?i)^https?://[^/]+/?$", "/admin/", {"/": "https://a.example/admin/"}),
        (r"^https://a\.example/old/(.*)", "https://b.example/new/$1", {"/old": "https://b.example/new/"}),
        ("^.*/hidden.*", "https://a.example/login", {"/hidden": "https://a.example/login#"}),
        (r"^https://a\.example/user/(\d+)$", "https://a.example/u?id=$1", {"/user": "closed"}),
        (r"^https://b\.example/user/(\d+)$", "https://b.example/", {}),
    ],
)
def test_redirected_paths_get_their_own_routes(regex: str, replacement: str, expected: dict[str, str]) -> None:
    site, *routes = translate(regex, replacement).routes
    assert (site.redirect, site.maintenance) == ("", False)
    assert {route.path: "closed" if route.maintenance else route.redirect for route in routes} == expected


def test_adding_a_slash_to_the_routes_own_path_does_not_loop() -> None:
    routes, notes, _ = translate("^(https://[^/]+/app)$", "$1/", " && PathPrefix(`/app`)")
    assert [(route.path, route.exact, route.redirect) for route in routes] == [("/app", False, "")]
    assert notes[0].startswith("a.example/app is not redirected")


@pytest.mark.parametrize("regex", ["(", "(a|b)" * 20, "(" * 490 + "(a|b)" * 3 + ")" * 490 + "x" * 20])
def test_invalid_or_overly_complex_regex_closes_the_route(regex: str) -> None:
    assert [route.maintenance for route in translate(regex, "/").routes] == [True]
