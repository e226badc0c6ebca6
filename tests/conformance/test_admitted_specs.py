"""Every spec that admission accepts is usable on a node: its translators do not crash, and HAProxy accepts its routes."""

import asyncio
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec import inspect
from msgspec.structs import replace

from common.errors import ShoalError
from common.limits import INT64
from common.model import (
    Config,
    ConfigSpec,
    ContainerSpec,
    NodeDescription,
    Secret,
    SecretSpec,
    ServiceSpec,
    Task,
    TaskSpec,
    WebRoute,
)
from common.model.service import SECOND
from common.protocol.wire import Backend, ServiceEndpoint, WebSettings
from common.web.service_routes import all_web_routes
from manager.store.base import PutObject, StoreView
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from manager.validation.admission import admit_new_service
from tests.harness.haproxy import haproxy_config_errors
from worker.agent.containers import translate
from worker.agent.containers.templates import build_template_context
from worker.proxy import isolation
from worker.proxy.configuration import render_haproxy_files
from worker.proxy.layout import CONFIG_FILE
from worker.proxy.plan import ProxyConfigPlan
from worker.proxy.process import parse_first_alert
from worker.proxy.sites import build_proxy_sites, compute_task_weights
from worker.proxy.slots import ServerSlots, assign_server_slots

pytestmark = pytest.mark.debian_haproxy

BASE_SPEC = ServiceSpec(name="shop", task_template=TaskSpec(container_spec=ContainerSpec(image="busybox")))
SECRET_ID, CONFIG_ID = "key", "page"  # also their names
LONGEST_HOSTNAME = ".".join(["a" * 63] * 3 + ["b" * 61])

_TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=12) | st.text("az09 /:=.,'\"\\#$%{}[]-", max_size=12)
_LONG_TEXT = _TEXT | st.builds(lambda text, count: text * count, _TEXT, st.sampled_from([100, 5000]))
_HOSTS = st.builds(
    "{}.{}".format,
    st.text("az09_-*üß", min_size=1, max_size=4),
    st.sampled_from(["example.com", "internal", "localhost", LONGEST_HOSTNAME[4:]]),
)
_URLS = st.builds("{}{}".format, st.sampled_from(["https://example.com/", "http://[::1]:8/", "http://"]), _LONG_TEXT)
_HEADERS = st.dictionaries(st.text("!#$%&'*+.^_`|~09AZaz-", min_size=1, max_size=6), _LONG_TEXT, max_size=2)
_USERS = st.builds("{}:{}".format, _TEXT, _TEXT | st.just("{SHA}x"))
# Values that are likely to be admitted, in addition to arbitrary ones of the field's type.
_LIKELY_ROUTE_VALUES = {
    "path": _LONG_TEXT.map("/{}".format),
    "tls": st.sampled_from(["off", "both", "passthrough"]),
    "protocol": st.sampled_from(["http", "h2c", "https"]),
    "proxy_protocol": st.sampled_from(["v1", "v2"]),
    "redirect": _URLS,
    "login": _URLS,
    "redirect_from": st.lists(_HOSTS, max_size=2),
    "headers": _HEADERS,
    "request_headers": _HEADERS,
    "users": st.lists(_USERS, max_size=3),
    "allow": st.lists(
        st.ip_addresses().map(str) | st.sampled_from(["::/0", "10.0.0.0/255.0.0.0", "10.0.0.0/0.0.0.255", "fe80::1%a"])
    ),
    "deny": st.lists(st.ip_addresses().map(str)),
    "client_ca": st.just(SECRET_ID),
    "cors_origins": st.lists(st.sampled_from(["*", "https://a.example", "http://[::1]:8"]), max_size=2),
    "rate": st.sampled_from(["1/s", "999999999/h"]),
    "certificate": st.just(SECRET_ID),
    "basic_auth_secret": st.just(SECRET_ID),
    "errors": st.dictionaries(st.sampled_from(["404", "502", "503"]), st.just(CONFIG_ID), min_size=1),
}
_FILE_DATA = st.binary(max_size=40) | st.lists(_LONG_TEXT | _USERS, max_size=3).map("\n".join).map(str.encode)
_RAW_LINES = _TEXT | st.sampled_from(
    [
        "timeout server 5s",
        "timeout server never",
        "mode tcp",
        "server twice 10.0.0.9:80",
        "use-server missing if TRUE",
        "http-request deny if missing",
        "http-request auth unless { http_auth(missing) }",
        "http-request track-sc2 src table missing",
        "stick on src",
    ]
)


def values_of(kind: inspect.Type) -> st.SearchStrategy[Any]:
    """Return a strategy for any value that the API decodes as `kind`."""
    match kind:
        case inspect.Metadata():
            return values_of(kind.type)
        case inspect.BoolType():
            return st.booleans()
        case inspect.IntType():
            low, high = INT64[0] if kind.ge is None else kind.ge, INT64[-1] if kind.le is None else kind.le
            return st.integers(low, high) | st.sampled_from([low, 1, high])
        case inspect.StrType():
            return _TEXT
        case inspect.ListType():
            return st.lists(values_of(kind.item_type), max_size=2)
        case inspect.DictType():
            return st.dictionaries(values_of(kind.key_type), values_of(kind.value_type), max_size=2)
        case inspect.UnionType():
            return st.one_of(*map(values_of, kind.types))
        case inspect.StructType():
            return settings_of(kind.cls).map(lambda fields: kind.cls(**fields))
        case _:
            return st.none() if isinstance(kind, inspect.NoneType) else st.nothing()


def settings_of(struct: type, *excluded: str, **likely: st.SearchStrategy[Any]) -> st.SearchStrategy[dict[str, Any]]:
    """Return a strategy for a few of the struct's fields. With more, admission would reject nearly every spec."""
    info = inspect.type_info(struct)
    assert isinstance(info, inspect.StructType)
    values = {field.name: values_of(field.type) for field in info.fields if field.name not in excluded}
    values |= {name: strategy | values[name] for name, strategy in likely.items()}
    required = [field.name for field in info.fields if field.required]
    names = st.lists(st.sampled_from([*values, *likely, *likely]), min_size=1, max_size=3)
    return names.flatmap(lambda chosen: st.fixed_dictionaries({name: values[name] for name in (*required, *chosen)}))


# Admission does not validate raw lines, so they have their own test.
_ROUTES = st.builds(
    lambda host, fields: WebRoute(host=host, **fields),
    _HOSTS,
    settings_of(WebRoute, "host", "haproxy_config", **_LIKELY_ROUTE_VALUES),
)
_TEMPLATES = st.builds(
    lambda container, fields: TaskSpec(container_spec=ContainerSpec(image="busybox", **container), **fields),
    settings_of(ContainerSpec, "image"),
    st.just({}) | settings_of(TaskSpec, "container_spec"),
)


@pytest.fixture(scope="module")
def view() -> StoreView:
    async def open_view() -> StoreView:
        async with open_store(InMemoryConsensusLog()) as store:
            secret = Secret(id=SECRET_ID, spec=SecretSpec(name=SECRET_ID))
            await store.commit([PutObject(secret), PutObject(Config(id=CONFIG_ID, spec=ConfigSpec(name=CONFIG_ID)))])
            return store.view()

    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        return runner.run(open_view())


def admit(view: StoreView, specs: Iterable[ServiceSpec]) -> Iterator[ServiceSpec]:
    """Yield the stored form of each spec that admission accepts."""
    for spec in specs:
        with suppress(ShoalError):
            yield admit_new_service(view, "id", spec).spec


def test_base_spec_is_admitted(view: StoreView) -> None:
    route = WebRoute(
        host="shop.example.com",
        certificate=SECRET_ID,
        basic_auth_secret=SECRET_ID,
        errors={"503": CONFIG_ID},
        haproxy_config=["x"],
    )
    assert [*admit(view, [replace(BASE_SPEC, web=[route])])]


@settings(max_examples=30)
@given(routes=st.lists(_ROUTES, min_size=15, max_size=15))
@example(routes=[WebRoute(host="shop.example.com", timeout=720 * 3600 * SECOND)])
@example(
    routes=[WebRoute(host="shop.internal", redirect_from=["bücher.shop.internal"]), WebRoute(host=LONGEST_HOSTNAME)]
)
@example(routes=[WebRoute(host="*.example.com"), WebRoute(host="_.example.com")])
@example(routes=[WebRoute(host="a.example.com", max_body=INT64[-1])])
@example(routes=[WebRoute(host="a.example.com", max_body=INT64[0]), WebRoute(host="b.example.com", port=-1)])
@example(routes=[WebRoute(host="a.example.com", allow=["fe80::1%a"])])
@example(routes=[WebRoute(host="a.example.com", login="http://[a")])
def test_haproxy_accepts_admitted_routes(view: StoreView, routes: list[WebRoute]) -> None:
    assert check_plan(*build_plan(view, routes, WebSettings())) == ""


@settings(max_examples=30)
@given(routes=st.lists(_ROUTES, max_size=3), accounts=_FILE_DATA, page=_FILE_DATA)
def test_haproxy_accepts_any_content_of_secrets_and_configs(
    view: StoreView, routes: list[WebRoute], accounts: bytes, page: bytes
) -> None:
    route = WebRoute(host="files.example.com", basic_auth_secret=SECRET_ID, errors={"404": CONFIG_ID, "503": CONFIG_ID})
    files = WebSettings(accounts={SECRET_ID: accounts}, pages={CONFIG_ID: page})
    assert check_plan(*build_plan(view, [route, *routes], files)) == ""


@settings(max_examples=30)
@given(lines=st.lists(_RAW_LINES, min_size=1, max_size=3), tls=st.sampled_from(["", "passthrough"]))
@example(lines=["http-request auth unless { http_auth(missing) }"] * 2, tls="")
def test_rejected_raw_lines_are_attributed_to_their_route(view: StoreView, lines: list[str], tls: str) -> None:
    routes = [
        WebRoute(host="a.example.com"),
        WebRoute(host="b.example.com", tls=tls, haproxy_config=lines),
        WebRoute(host="c.example.com"),
    ]
    plan, slots = build_plan(view, routes, WebSettings())
    if errors := check_plan(plan, slots):
        first_alert = parse_first_alert(errors)
        site = isolation.find_rejected_site(plan, render_haproxy_files(plan, slots)[CONFIG_FILE], first_alert)
        assert site is not None, errors
        assert site.route.haproxy_config == lines
        assert check_plan(isolation.replace_site(plan, site, isolation.drop_raw_lines(site)), slots) == ""


def build_plan(view: StoreView, routes: list[WebRoute], files: WebSettings) -> tuple[ProxyConfigPlan, ServerSlots]:
    """Return the proxy's plan for the routes that admission accepts, each in its own service."""
    backends = [Backend(task_id="t1", address="10.0.0.5", web_port=80)]
    endpoints = [
        ServiceEndpoint(
            service_id=f"s{n}", service_name="", network_id="", web=[*all_web_routes(spec)], backends=backends
        )
        for n, spec in enumerate(admit(view, (replace(BASE_SPEC, web=[route]) for route in routes)))
    ]
    sites = build_proxy_sites(endpoints)
    slots = assign_server_slots(compute_task_weights(sites, endpoints), {})
    servers = {site.name: [name for owner, name in slots if owner == site.name] for site in sites}
    return ProxyConfigPlan(sites=sites, servers=servers, settings=files, http_sockets=1, tls_sockets=1), slots


def check_plan(plan: ProxyConfigPlan, slots: ServerSlots) -> str:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        return haproxy_config_errors(plan, slots, Path(directory))


@settings(max_examples=300)
@given(template=_TEMPLATES)
@example(template=TaskSpec(container_spec=ContainerSpec(image="busybox", hosts=[" "])))
def test_admitted_task_is_translated_or_rejected_with_a_reason(view: StoreView, template: TaskSpec) -> None:
    for spec in admit(view, [replace(BASE_SPEC, task_template=template)]):
        task = Task(id="t1", service_id="id", slot=1, name="shop.1.t1", spec=spec.task_template)
        context = build_template_context(task, NodeDescription())
        for translator in (translate.container_config, translate.host_config):
            with suppress(ShoalError):
                translator(task, context)
        translate.networking_config(task)
