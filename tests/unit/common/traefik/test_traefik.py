"""Tests translating Traefik labels to routes, and the warnings for unsupported labels."""

import re

import pytest

from common.model import WebRoute
from common.traefik.labels import TraefikRoutes, translate_traefik_labels
from common.traefik.rule import HostPathMatch, parse_traefik_rule

HTTP_LABEL_PREFIX = "traefik.http."


def parse_labels(text: str) -> TraefikRoutes:
    """Parse one label per line, adding the prefix `traefik.http.` unless the label starts with `traefik`."""
    lines = [line.strip() for line in text.strip().splitlines()]
    lines += [] if "traefik.enable" in text else ["traefik.enable=true"]
    result = translate_traefik_labels(
        frozenset(
            (label if label.startswith("traefik") else HTTP_LABEL_PREFIX + label, value)
            for label, _, value in (line.partition("=") for line in lines)
        )
    )
    return TraefikRoutes(result.routes, result.notes)


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ("Host(`a.example`)", [HostPathMatch("a.example")]),
        (
            "Host(`A.example`, `b.example`) && PathPrefix(`/api/`)",
            [HostPathMatch("a.example", "/api"), HostPathMatch("b.example", "/api")],
        ),
        (
            '(Host("a.example")||Host("b.example")) && Path(`/x`)',
            [HostPathMatch("a.example", "/x", True), HostPathMatch("b.example", "/x", True)],
        ),
        (
            "Host(`a.example`) && (PathPrefix(`/api`) || Path(`/login`)) || Host(`b.example`)",
            [
                HostPathMatch("a.example", "/api", string_prefix=True),
                HostPathMatch("a.example", "/login", True),
                HostPathMatch("b.example"),
            ],
        ),
        (
            "Host(`a.example`) && PathPrefix(`/`) && PathPrefix(`/api/v1`)",
            [HostPathMatch("a.example", "/api/v1", string_prefix=True)],
        ),
        ("HostRegexp(`.+`) && Path(`/x/`)", [HostPathMatch("", "/x/", True)]),
        ("Host(`a.example`) && Host(`b.example`) || Host(`c.example`) && PathPrefix(`/a`) && PathPrefix(`/b`)", []),
    ],
)
def test_rules_are_parsed_into_hosts_and_paths(rule: str, expected: list[HostPathMatch]) -> None:
    assert parse_traefik_rule(rule) == expected


@pytest.mark.parametrize(
    ("rule", "reason"),
    [
        ("HostRegexp(`^.+\\.a.example$`)", "HostRegexp(`^.+\\.a.example$`) is not supported"),
        ("Host(`a.example`) && !PathPrefix(`/admin`)", "'!' is not supported in the rule"),
        ("Host(`a.example`) && Method(`GET`)", "Method(`GET`) is not supported"),
        ("Host(`a.example`) && PathPrefix(`/{id:[0-9]+}`)", "PathPrefix(`/{id:[0-9]+}`) is not supported"),
        ("Host(`a.example`", "missing ')' in the rule"),
        ("Host(`a.example`) Path(`/`)", "unexpected 'Path' in the rule"),
        ("Host('a.example')", "invalid rule syntax at \"'a.example')\""),
        ("Host:a.example", "invalid rule syntax at ':a.example'"),
        ("", "unexpected end of the rule"),
        (" && ".join(["(Host(`a.example`) || Host(`b.example`))"] * 20), "the rule has more than 100 combinations"),
    ],
)
def test_unsupported_or_malformed_rules_are_rejected(rule: str, reason: str) -> None:
    with pytest.raises(ValueError, match=f"^{re.escape(reason)}$"):
        parse_traefik_rule(rule)


def test_http_redirect_router_and_https_router_become_one_route() -> None:
    assert parse_labels("""
        traefik.enable=true
        traefik.docker.network=proxy
        routers.shop.entrypoints=http
        routers.shop.rule=Host(`shop.example.com`)
        middlewares.shop-https-redirect.redirectscheme.scheme=https
        routers.shop.middlewares=shop-https-redirect
        routers.shop-secure.entrypoints=https
        routers.shop-secure.rule=Host(`shop.example.com`)
        routers.shop-secure.tls=true
        routers.shop-secure.tls.certresolver=cloudflare
        routers.shop-secure.middlewares=auth@docker, sec
        routers.shop-secure.service=Shop
        services.shop.loadbalancer.server.port=8080
        services.shop.loadbalancer.passHostHeader=true
        routers.catchall.rule=hostregexp(`{host:.+}`)
        routers.catchall.entrypoints=http
        routers.catchall.tls=false
        routers.catchall.middlewares=redirect-to-https@docker
        services.shop.loadBalancer.sticky.cookie.name=id
        middlewares.auth.basicauth.users=ann:$2y$05$abc,bob:$apr1$x$y
        middlewares.sec.headers.stsSeconds=63072000
        middlewares.sec.headers.stsIncludeSubdomains=true
        middlewares.sec.headers.frameDeny=true
        middlewares.sec.headers.sslRedirect=true
        middlewares.sec.headers.customRequestHeaders.X-Forwarded-Proto=https
        middlewares.sec.headers.customresponseheaders.Server=
    """) == TraefikRoutes((
        WebRoute(
            host="shop.example.com", port=8080, sticky=True, users=["ann:$2y$05$abc", "bob:$apr1$x$y"],
            headers={"X-Frame-Options": "DENY", "Strict-Transport-Security": "max-age=63072000; includeSubDomains", "Server": ""},
            request_headers={"X-Forwarded-Proto": "https"},
        ),
    ))  # fmt: skip


def test_redirectregex_becomes_redirect_to_or_from_www() -> None:
    result = parse_labels(r"""
        routers.site.rule=Host(`example.com`) || Host(`www.example.com`)
        routers.site.entrypoints=websecure
        routers.site.middlewares=www,auth
        middlewares.auth.basicauth.users=ann:x
        middlewares.www.redirectregex.regex=^https?://www\.(.*)
        middlewares.www.redirectregex.replacement=https://${1}
        middlewares.www.redirectregex.permanent=true
    """)
    assert result == TraefikRoutes(
        (
            WebRoute(host="example.com", users=["ann:x"]),
            WebRoute(host="www.example.com", redirect="https://example.com", redirect_permanent=True),
        )
    )
    other = parse_labels(r"""
        routers.site.rule=Host(`example.com`)
        routers.site.tls=true
        routers.site.middlewares=www
        middlewares.www.redirectregex.regex=^https?://example.com/(?P<rest>.*)
        middlewares.www.redirectregex.replacement=https://www.example.com/$rest
    """)
    assert other == TraefikRoutes((WebRoute(host="example.com", redirect="https://www.example.com"),))


def test_chained_middlewares_become_route_options() -> None:
    result = parse_labels("""
        routers.api.rule=Host(`example.com`) && PathPrefix(`/api`)
        routers.api.entrypoints=web
        routers.api.middlewares=all
        services.api.loadbalancer.server.port=9000
        services.api.loadbalancer.server.scheme=h2c
        middlewares.all.chain.middlewares=strip,zip,near,slow,small,no
        middlewares.strip.stripprefix.prefixes=/api/,/other
        middlewares.zip.compress=true
        middlewares.near.ipwhitelist.sourcerange=10.0.0.1/8, 192.168.1.7
        middlewares.slow.ratelimit.average=100
        middlewares.slow.ratelimit.period=30s
        middlewares.slow.ratelimit.burst=50
        middlewares.small.buffering.maxRequestBodyBytes=2000000
        middlewares.no.compress=false
    """)
    assert result == TraefikRoutes((
        WebRoute(
            host="example.com", path="/api", string_prefix=True, port=9000, protocol="h2c", tls="off", strip=True, compress=True,
            allow=["10.0.0.0/8", "192.168.1.7/32"], rate="250/m", max_body=2_000_000,
        ),
    ))  # fmt: skip


@pytest.mark.parametrize(
    ("labels", "tls"),
    [
        ("", ""),
        ("entrypoints=web", "off"),
        ("entrypoints=web,websecure", "both"),
        ("entrypoints=web-insecure", "off"),
        ("entrypoints=websecure", ""),
        ("tls=true", ""),
        ("entrypoints=public-http\nrouters.a.tls.certresolver=x", ""),
        ("entrypoints=web\nrouters.a.middlewares=redirect-to-https@file", ""),
    ],
)
def test_entrypoints_and_tls_labels_determine_tls_mode(labels: str, tls: str) -> None:
    (route,) = parse_labels(f"routers.a.rule=Host(`a.example`)\nrouters.a.{labels or 'priority=1'}").routes
    assert route.tls == tls


def test_separate_http_and_https_routers_serve_both_schemes() -> None:
    lines = "routers.{0}.rule=Host(`a.example`)\nrouters.{0}.entrypoints={1}\nrouters.{0}.service=s"
    labels = f"{lines.format('a', 'web')}\n{lines.format('b', 'websecure')}\nservices.s.loadbalancer.server.port=1"
    assert parse_labels(labels).routes == (WebRoute(host="a.example", port=1, tls="both"),)


@pytest.mark.parametrize(
    ("labels", "reason"),
    [
        ("middlewares=auth@file", "middleware auth@file is defined outside of labels: define it in this service's labels"),
        ("service=api@internal", "service api@internal is not defined in these labels"),
        ("entrypoints=lan", "entry point lan may be private: use web, websecure, http or https"),
        ("tls.options=mutual@file", "tls.options mutual@file is not supported and may require client certificates"),
        (
            "middlewares=f\nmiddlewares.f.forwardauth.address=http://auth",
            "traefik.http.middlewares.f.forwardauth: not supported: use `forward_auth` in x-shoal.web instead",
        ),
        ("middlewares=p\nmiddlewares.p.plugin.crowdsec.key=x", "traefik.http.middlewares.p.plugin: not supported"),
        (
            "middlewares=p\nmiddlewares.p.stripprefix.prefixes=/api",
            "traefik.http.middlewares.p.stripprefix: prefixes /api do not match the path of a.example",
        ),
        (
            "middlewares=p\nmiddlewares.p.basicauth.usersfile=/users",
            "traefik.http.middlewares.p.basicauth: users must be listed in basicauth.users",
        ),
        ("service=b\nservices.c.loadbalancer.server.port=1", "service b is not defined in these labels"),
        ("middlewares=loop\nmiddlewares.loop.chain.middlewares=loop", "middleware loop is in a chain that is nested too deeply"),
        (
            "middlewares=p,q\nmiddlewares.p.basicauth.users=ann:x\nmiddlewares.q.basicauth.users=bob:x",
            "traefik.http.middlewares.q.basicauth: only one list of users is supported per router",
        ),
        (
            "middlewares=p\nmiddlewares.p.headers.allowedhosts=b.example",
            "traefik.http.middlewares.p.headers: allowedHosts does not list a.example",
        ),
    ],
)  # fmt: skip
def test_router_is_dropped_if_translation_could_widen_access(labels: str, reason: str) -> None:
    """A router with an unsupported part serves no requests. Other routers are unaffected."""
    result = parse_labels(f"routers.a.rule=Host(`a.example`)\nrouters.b.rule=Host(`b.example`)\nrouters.a.{labels}")
    assert [route.host for route in result.routes if not route.maintenance] == ["b.example"]
    assert result.notes[0] == f"traefik.http.routers.a is skipped: {reason}"


def test_routers_with_conflicting_access_rules_close_the_route() -> None:
    result = parse_labels("""
        routers.a.rule=Host(`a.example`)
        routers.b.rule=Host(`a.example`) && PathPrefix(`/`)
        routers.b.middlewares=m
        middlewares.m.basicauth.users=ann:x
    """)
    assert [route.maintenance for route in result.routes] == [True]
    assert result.notes[0] == "the routers of a.example have different access rules or ports"


def test_unsupported_optional_labels_warn_but_keep_the_route() -> None:
    result = parse_labels(r"""
        routers.a.rule=Host(`a.example`)
        routers.a.middlewares=cors,again,slash
        middlewares.cors.headers.accessControlAllowOriginList=app.example
        middlewares.again.retry.attempts=3
        middlewares.slash.redirectregex.regex=^(https?://[^/]+/[a-z]+)$
        middlewares.slash.redirectregex.replacement=${1}/
        middlewares.unused.plugin.x.y=1
        services.a.loadbalancer.healthcheck.path=/health
        traefik.tcp.routers.db.rule=HostSNI(`*`)
        traefik.frontend.rule=Host:a.example
    """)
    assert [route.host for route in result.routes] == ["a.example"]
    assert tuple(note.partition(":")[0] for note in result.notes) == tuple(f"label {label} is not supported" for label in (
        "traefik.frontend.rule",
        "traefik.tcp.routers.db.rule",
        "traefik.http.middlewares.cors.headers.accesscontrolalloworiginlist",
        "traefik.http.middlewares.again.retry.attempts",
        "traefik.http.middlewares.slash.redirectregex.regex",
        "traefik.http.services.a.loadbalancer.healthcheck.path",
    ))  # fmt: skip


def test_enable_false_yields_no_routes() -> None:
    assert parse_labels("traefik.enable=false\nrouters.a.rule=Host(`a.example`)") == TraefikRoutes()


def test_missing_enable_label_is_reported() -> None:
    _, (note,), _ = translate_traefik_labels(frozenset({("traefik.http.routers.a.rule", "Host(`a.example`)")}))
    assert "traefik.enable is not set" in note


@pytest.mark.parametrize(("other", "host"), [("Host(`a.example`)", "a.example"), ("Path(`/x`)", "localhost")])
def test_rule_without_host_applies_to_the_services_own_hosts(other: str, host: str) -> None:
    routes, notes, _ = parse_labels(f"routers.a.rule=PathPrefix(`/api/v1`)\nrouters.b.rule={other}")
    assert (routes[0].host_path, {route.host for route in routes}) == (f"{host}/api/v1", {host})
    assert notes[0].startswith(f"traefik.http.routers.a applies only to {host}")


@pytest.mark.parametrize(("protected", "paths"), [("site", [""]), ("api", ["/api", ""])])
def test_higher_priority_replaces_a_longer_path_unless_that_removes_protection(
    protected: str, paths: list[str]
) -> None:
    routes, (note,), _ = parse_labels(f"""
        routers.site.rule=Host(`a.example`)
        routers.site.priority=100
        routers.api.rule=Host(`a.example`) && PathPrefix(`/api`)
        routers.{protected}.middlewares=auth
        middlewares.auth.basicauth.users=ann:x
    """)
    assert [route.path for route in routes] == paths
    assert note.endswith("has a higher priority")


def test_cors_allows_no_more_than_the_labels_list() -> None:
    (route,) = parse_labels("""
        routers.a.rule=Host(`a.example`)
        routers.a.middlewares=cors
        middlewares.cors.headers.accessControlAllowOriginList=*
        middlewares.cors.headers.accessControlAllowCredentials=true
    """).routes
    assert (route.cors_origins, route.cors_methods, route.cors_credentials) == (["*"], ["GET", "HEAD", "POST"], False)
