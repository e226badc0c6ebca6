"""Tests releases of the services behind an application's own proxy."""

from datetime import timedelta

import msgspec
import pytest
from msgspec.structs import replace

from common.compose.names import CONFINED_LABEL, SHARED_LABEL, STACK_LABEL
from common.model import Network, Service, TaskState
from common.model.service import PRIVATE_SCOPE
from common.model.service_policy import BackendRole
from common.model.task import MAX_HOLD_TIME
from common.protocol.wire import Assignments
from common.reasons import Reason
from manager.dispatcher.endpoints import build_service_endpoint, endpoint_id
from manager.dispatcher.node_assignments import NodeAssignments
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.loops.updates.rollback import roll_back_service
from manager.state.services.holds import awaits_sole_dependency, find_held_ports
from manager.state.services.policy import active_update_policy, service_policy
from manager.store.base import ObjectChange, PutObject
from tests.simulation.shop import Shop, define
from worker.agent.readiness.network_watch import NetworkObservation, merge_network_use

ROUTE = {"x-shoal": {"web": "shop.example.com:80"}}
UPLOADS = {"volumes": ["uploads:/uploads"]}
OVERLAP = {"update_config": {"order": "start-first", "failure_action": "rollback"}}


NGINX = define("80", depends_on=["app"], start=0, **ROUTE)


@pytest.mark.parametrize(
    "keys",
    [
        UPLOADS,
        {"deploy": {"update_config": {"order": "stop-first"}}},
        {},
        {"command": "gunicorn shop"},
        {"listens": "6379"},
    ],
)
def test_requests_wait_while_a_backend_stops_first(keys: dict) -> None:
    shop = Shop(nginx=NGINX, app=define(**keys))
    assert shop.deploy(app=define(image="example:2", **keys))["shop_app"] == "stop-first"
    assert shop.finish_update() == "completed"
    assert shop.route_held_time == shop.held_time == shop.downtime > 0


def test_slow_migration_completes_but_requests_stop_waiting_for_it() -> None:
    shop = Shop(nginx=NGINX, app=define(**UPLOADS))
    shop.deploy(app=define(start=100, **UPLOADS))
    assert shop.finish_update() == "completed"
    assert shop.route_held_time == shop.held_time == pytest.approx(MAX_HOLD_TIME.total_seconds(), abs=1)
    assert shop.named("app").update_gap is None


@pytest.mark.parametrize(
    ("reopened", "exits", "least", "most"),
    [("4369 5672", 0.5, 0, 15), ("4369", 0.5, 85, 110)],
    ids=["dependency listens", "dependency is still starting"],
)
def test_exits_are_excused_until_the_dependency_listens(reopened: str, exits: float, least: int, most: int) -> None:
    broker = {"image": "rabbitmq", "volumes": ["data:/data"], "start": 0}
    shop = Shop(nginx=NGINX, app=define(depends_on=["mq"], **UPLOADS), mq=define("4369 5672", **broker))
    shop.deploy(app=define(exits=exits, depends_on=["mq"], **UPLOADS), mq=define(reopened, user="other", **broker))

    assert shop.finish_update() == "rollback_completed"
    assert least < shop.downtime <= most


def test_release_that_times_out_once_on_a_busy_database_is_retried() -> None:
    shop = Shop(nginx=NGINX, app=define(**UPLOADS))
    shop.rejects_app = True
    shop.deploy(app=define(start=30, **UPLOADS))
    for _ in range(35):
        shop.advance(1)

    shop.rejects_app = False
    assert shop.finish_update() == "completed"


@pytest.mark.parametrize(("seconds", "outcome"), [(80, "completed"), (150, "rollback_completed")])
def test_site_returns_after_its_database_has_recovered(seconds: int, outcome: str) -> None:
    database = define("5432", image="postgres", volumes=["data:/data"], start=0)
    shop = Shop(nginx=NGINX, app=define(depends_on=["db"], **UPLOADS), db=database)
    shop.rejects_app = True
    shop.deploy(app=define(image="example:2", depends_on=["db"], **UPLOADS), db=database | {"user": "other"})
    shop.advance(1)

    def report_database(*, is_starting: bool) -> None:
        (task,) = shop.running(shop.named("db").id)
        use = merge_network_use(task.status.network_use, NetworkObservation({5432}, is_starting=is_starting), shop.now)
        shop.commit(PutObject(replace(task, status=replace(task.status, network_use=use))))

    report_database(is_starting=True)
    for _ in range(seconds):
        shop.advance(1)
    shop.rejects_app = False
    report_database(is_starting=False)
    for _ in range(30):
        shop.advance(1)

    assert shop.running(shop.named("app").id)
    assert shop.named("app").update_status.state == outcome


@pytest.mark.parametrize(
    ("keys", "order"),
    [
        ({"image": "bitnami/redis:7"}, "stop-first"),
        ({"ports": ["15432:5432"]}, "stop-first"),
        ({"command": 'sh -c "migrate && celery -A shop worker 2>&1"'}, "stop-first"),
        ({"command": "php artisan schedule:work"}, "stop-first"),
        ({"image": "redis", "deploy": {"update_config": {"order": "start-first"}}}, "start-first"),
        ({"image": "mongo-express"}, "start-first"),
        ({"image": "pgbouncer", "ports": ["5432:5432"]}, "start-first"),
        ({"ports": ["9200:9200"]}, "start-first"),
        ({"command": "celery -A worker flower"}, "start-first"),
        ({"command": 'sh -c "rails server & sidekiq"'}, "start-first"),
        ({"command": "node worker.js"}, "start-first"),
    ],
)
def test_published_service_stops_first_only_with_strong_evidence(keys: dict, order: str) -> None:
    service = define(ports=["9000:9000"]) | keys
    shop = Shop(jobs=service)
    assert shop.deploy(jobs=service | {"user": "other"})["shop_jobs"] == order


@pytest.mark.parametrize(("exits", "outcome"), [(0, "completed"), (1, "rollback_completed")])
def test_one_line_removes_the_pause(exits: int, outcome: str) -> None:
    shop = Shop(nginx=NGINX, app=define())
    assert shop.deploy(app=define(image="example:2", exits=exits, deploy=OVERLAP))["shop_app"] == "start-first"
    (step,) = [each for each in shop.plan.steps if each.order]
    assert (step.previous_order, step.order_reason) == ("stop-first", "its update_config decides")
    assert active_update_policy(shop.named("app")).has_trial
    assert service_policy(shop.named("app")).rollback.order == "start-first"

    assert shop.finish_update() == outcome
    assert (shop.downtime, shop.held_time) == (0, 0)


def test_trial_does_not_shorten_a_configured_monitor_period() -> None:
    deploy = {"update_config": OVERLAP["update_config"] | {"monitor": "30s"}}
    shop = Shop(nginx=NGINX, app=define(deploy=deploy))
    started_at = shop.now
    shop.deploy(app=define(image="example:2", deploy=deploy))
    assert shop.finish_update() == "completed"
    assert shop.now - started_at > timedelta(seconds=30)


@pytest.mark.parametrize("deploy", [{}, OVERLAP])
def test_drain_before_the_first_update_refuses_no_connection(deploy: dict) -> None:
    shop = Shop(app=define(deploy=deploy))
    shop.add_node("other")
    shop.set_node("node", availability="drain")
    shop.advance(1)
    assert shop.vip().held_vip_ports == (() if deploy else (9000,))
    assert bool(shop.running(shop.named("app").id)) == bool(deploy)


@pytest.mark.parametrize(
    ("state", "reason", "held"),
    [
        (TaskState.RUNNING, Reason.RESTARTING, (9000,)),
        (TaskState.SHUTDOWN, "", (9000,)),
        (TaskState.FAILED, Reason.NONZERO_EXIT, ()),
    ],
    ids=["restart", "reboot", "crash"],
)
def test_connections_wait_only_after_a_planned_stop(state: TaskState, reason: str, held: tuple[int, ...]) -> None:
    shop = Shop(app=define())
    shop.report(reason, state=state, healthy=False)
    assert shop.vip().held_vip_ports == held
    shop.advance(1)
    assert shop.vip().held_vip_ports == held


def test_port_is_released_when_it_opens_although_the_task_is_not_ready() -> None:
    shop = Shop(app=define("9092 9093"))
    shop.deploy(app=define("9092 9093", start=30))
    shop.advance(1)
    shop.report(early_ports=(9093,))
    assert shop.vip().held_vip_ports == (9092,)
    assert [backend.ready for backend in shop.vip().backends] == [True]


@pytest.mark.parametrize("listener", [{}, {"listens": "", "sockets": "/uploads"}], ids=["port", "socket"])
@pytest.mark.parametrize("dependencies", [[], ["app"], ["app", "wiki"], ["wiki"]])
def test_exposed_service_waits_only_for_its_sole_dependency(dependencies: list[str], listener: dict) -> None:
    app = define(**listener, **UPLOADS)
    shop = Shop(edge=define("80", depends_on=dependencies, ports=["8080:80"], **ROUTE), app=app, wiki=define())
    shop.deploy(app=app | {"user": "other"})
    shop.advance(1)
    ingress = build_service_endpoint(shop.view, endpoint_id(shop.named("edge").id, "ingress"))
    assert find_held_ports(shop.view, shop.named("app"))
    assert ingress.holds_ports == ingress.awaits_replacement == (dependencies == ["app"])

    shop.advance(5)
    assert not awaits_sole_dependency(shop.view, shop.named("edge"))


@pytest.mark.parametrize(("listens", "recorded"), [("8000", (8000,)), ("", ())])
def test_ports_of_a_release_are_recorded_once_it_has_succeeded(listens: str, recorded: tuple[int, ...]) -> None:
    shop = Shop(nginx=NGINX, app=define())
    shop.deploy(app=define(listens))
    shop.advance(4)
    assert shop.named("app").listening_ports == (9000,)
    shop.finish_update()
    assert shop.named("app").listening_ports == recorded


@pytest.mark.parametrize(
    ("keys", "is_optional"),
    [
        ({}, True),
        ({"deploy": OVERLAP}, False),
        ({"deploy": {"update_config": {"order": "start-first"}}}, False),
        ({"x-shoal": {"ready_timeout": "3m"}}, False),
    ],
)
def test_release_must_listen_if_it_declares_an_overlap_or_a_timeout(keys: dict, is_optional: bool) -> None:
    shop = Shop(app=define())
    shop.deploy(app=define(start=100, **keys))
    shop.advance(1)
    node = NodeAssignments("node", SubscriptionIndex(), lambda: None, print)
    sent = node.take_snapshot(shop.view).tasks.values()
    assert {(task.backend_ports, task.backend_ports_optional) for task in sent} == {((9000,), is_optional)}


@pytest.mark.parametrize("command", ["rollback", "service rollback"])
@pytest.mark.parametrize(("listened", "is_optional"), [("", True), ("9100", False)])
def test_rollback_requires_ports_only_if_its_version_listened(command: str, listened: str, is_optional: bool) -> None:
    first = define(listened, deploy=OVERLAP)
    shop = Shop(nginx=NGINX, app=first)
    shop.deploy(app=define("9100", image="example:2", deploy=OVERLAP))
    shop.finish_update()
    assert shop.named("app").listening_ports == (9100,)

    if command == "rollback":
        shop.deploy(app=first)
    else:
        shop.commit(*roll_back_service(shop.view, shop.named("app")).changes)
    shop.advance(1)
    node = NodeAssignments("node", SubscriptionIndex(), lambda: None, print)
    sent = [task for task in node.take_snapshot(shop.view).tasks.values() if task.service_id == shop.named("app").id]
    assert {(task.backend_ports, task.backend_ports_optional) for task in sent} == {((9100,), is_optional)}


def test_stored_inferred_order_is_ignored() -> None:
    shop = Shop(nginx=NGINX, app=define())
    app = shop.named("app")
    tasks = shop.running(app.id)
    update = replace(app.policy.update, order="start-first")
    shop.commit(
        PutObject(replace(app, policy=replace(app.policy, update=update, backend=BackendRole(can_overlap=True))))
    )
    assert service_policy(shop.named("app")).update.order == "stop-first"

    shop.deploy()
    shop.advance(10)
    assert shop.running(app.id) == tasks


def assign(shop: Shop) -> Assignments:
    node = NodeAssignments("node", SubscriptionIndex(), lambda: None, print)
    return node.take_snapshot(shop.view)


def test_stack_alias_is_sent_only_with_the_endpoints() -> None:
    shop = Shop(app=define())
    (service,) = shop.view.all(Service)
    template = service.spec.task_template
    networks = [replace(each, stack_aliases=["private-name"]) for each in template.networks]
    spec = replace(service.spec, task_template=replace(template, networks=networks))
    shop.commit(PutObject(replace(service, spec=spec)))

    current = assign(shop)
    assert b"private-name" in msgspec.msgpack.encode(current.endpoints)
    assert b"private-name" not in msgspec.msgpack.encode(current.tasks)


def share_networks(shop: Shop) -> None:
    for network in shop.view.all(Network):
        shop.commit(PutObject(replace(network, spec=replace(network.spec, labels={SHARED_LABEL: ""}))))


@pytest.mark.parametrize(("hostname", "is_published"), [("blog_db", False), ("app", False), ("broker", True)])
def test_confined_hostname_does_not_take_the_name_of_a_service(hostname: str, is_published: bool) -> None:
    shop = Shop(app=define(hostname=hostname), db=define())
    share_networks(shop)
    shop.report(dns_name=hostname)
    app = shop.named("app")
    template = app.spec.task_template
    template = replace(template, networks=[replace(each, aliases=[]) for each in template.networks])
    shop.commit(PutObject(replace(app, spec=replace(app.spec, confined=True, task_template=template))))
    db = shop.named("db")
    shop.commit(PutObject(replace(db, spec=replace(db.spec, name="blog_db", labels={STACK_LABEL: "blog"}))))

    (backend,) = shop.vip().backends
    assert (hostname in [*shop.vip().aliases, *backend.aliases]) == is_published


def test_endpoint_is_rebuilt_when_another_stack_takes_its_old_hostname() -> None:
    shop = Shop(app=define(hostname="broker"), db=define())
    share_networks(shop)
    app = shop.named("app")
    shop.commit(PutObject(replace(app, spec=replace(app.spec, confined=True))))
    subscriptions = SubscriptionIndex()
    id = shop.vip().id
    assert "broker" in subscriptions.endpoint(shop.view, id).aliases

    db = shop.named("db")
    networks = [replace(each, aliases=["broker"]) for each in db.spec.task_template.networks]
    template = replace(db.spec.task_template, networks=networks)
    rival = replace(db, spec=replace(db.spec, name="blog_db", labels={STACK_LABEL: "blog"}, task_template=template))
    shop.commit(PutObject(rival))
    subscriptions.apply_change(shop.view, ObjectChange(db, rival))

    endpoint = subscriptions.endpoint(shop.view, id)
    assert "broker" not in endpoint.aliases
    assert "broker" in endpoint.stack_aliases


def test_node_hides_a_private_hostname_after_an_admins_change() -> None:
    shop = Shop(app=define(hostname="broker"))
    (task,) = assign(shop).tasks.values()
    assert CONFINED_LABEL not in task.spec.container_spec.labels

    app = shop.named("app")
    networks = [replace(each, hostname_scope=PRIVATE_SCOPE) for each in app.spec.task_template.networks]
    template = replace(app.spec.task_template, networks=networks)
    shop.commit(PutObject(replace(app, spec=replace(app.spec, task_template=template))))
    (task,) = assign(shop).tasks.values()
    assert CONFINED_LABEL in task.spec.container_spec.labels


def test_name_in_the_form_of_another_stacks_private_record_is_not_published() -> None:
    shop = Shop(app=define(hostname="shop_eu/cache", networks={"default": {"aliases": ["shop_eu/db"]}}))
    shop.report(dns_name="shop_eu/cache")
    assert b"shop_eu/" not in msgspec.msgpack.encode(shop.vip())


@pytest.mark.parametrize("rival", ["generated", "alias"])
def test_confined_generated_name_yields_to_another_stack(rival: str) -> None:
    shop = Shop(**{"eu-db": define(), "db": define()})
    own = shop.named("eu-db")
    shop.commit(PutObject(replace(own, spec=replace(own.spec, confined=True))))
    subscriptions = SubscriptionIndex()
    id = endpoint_id(own.id, own.spec.task_template.networks[0].target)
    assert subscriptions.endpoint(shop.view, id).backends[0].aliases == ["shop-eu-db-1"]

    db = shop.named("db")
    stack, aliases = ("shop-eu", []) if rival == "generated" else ("blog", ["shop-eu-db-1"])
    networks = [replace(each, aliases=aliases) for each in db.spec.task_template.networks]
    template = replace(db.spec.task_template, networks=networks)
    labels = db.spec.labels | {STACK_LABEL: stack}
    other = replace(db, spec=replace(db.spec, name=f"{stack}_db", labels=labels, task_template=template))
    shop.commit(PutObject(other))
    subscriptions.apply_change(shop.view, ObjectChange(db, other))
    assert subscriptions.endpoint(shop.view, id).backends[0].aliases == ["shop/shop-eu-db-1"]


def test_endpoints_name_required_dependencies() -> None:
    optional = {"condition": "service_started", "required": False}
    depends_on = {"db": {"condition": "service_started"}, "search": optional}
    shop = Shop(app=define(depends_on=depends_on), db=define(), search=define())
    assert (shop.vip().requires, shop.vip().is_dormant) == (("shop_db",), False)


def test_service_that_has_completed_is_dormant() -> None:
    shop = Shop(app=define(deploy={"restart_policy": {"condition": "none"}}))
    assert not shop.vip().is_dormant
    shop.report(state=TaskState.COMPLETE)
    shop.advance(1)
    assert shop.vip().is_dormant


@pytest.mark.parametrize(
    ("keys", "drains"), [({"deploy": OVERLAP}, True), ({"ports": ["9000:9000"]}, True), ({}, False)]
)
def test_old_task_drains_its_connections_only_with_start_first(keys: dict, drains: bool) -> None:
    shop = Shop(nginx=NGINX, app=define(**keys))
    shop.deploy(app=define(start=2, **keys))
    shop.finish_update()

    sent = {(task.desired_state, task.drains_connections) for task in assign(shop).tasks.values()}
    assert sent == {(TaskState.SHUTDOWN, drains), (TaskState.RUNNING, False)}
