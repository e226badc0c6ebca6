"""Tests releases of the services behind an application's own proxy."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Deployment, Service, Task, TaskState
from common.model.task import NetworkUse
from common.reasons import Reason
from manager.dispatcher.endpoints import build_service_endpoint, endpoint_id
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.stacks.planner import plan_deploy
from manager.stacks.translate import prepare_deployment
from manager.state.backends.hold import MAX_HOLD_TIME, awaits_backend, is_backend_held
from manager.state.specs import task_spec
from manager.state.vault import Vault
from manager.store.base import CommitEvent, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.worker import Behavior, Fault
from worker.agent.network_watch import NetworkObservation, merge_network_use

ROUTE = {"x-shoal": {"web": "shop.example.com:80"}}
UPLOADS = {"volumes": ["uploads:/uploads"]}
TICK = 0.5  # seconds


def define(listens: str = "9000", uses: str = "", start: float = 3, exits: float = 0, **keys: object) -> dict:
    """Return a service whose environment tells the simulation how its containers behave."""
    environment = {"LISTENS": listens, "USES": uses, "START": str(start), "EXITS": str(exits)}
    environment |= {"RUNS": keys.pop("runs", ""), "SOCKETS": keys.pop("sockets", "")}
    deploy = {"labels": {COMPOSE_MODE_LABEL: "true"}, **keys.pop("deploy", {})}
    return {"image": "example", "restart": "always", "environment": environment, "deploy": deploy, **keys}


NGINX = define("80", uses="app", start=0, **ROUTE)


class Shop(Simulation):
    """Counts the seconds for which `app` is down, and for which requests wait for it."""

    def __init__(self, **services: dict) -> None:
        self.rejects_app = False  # its database does, so every version exits
        self._subscriptions = SubscriptionIndex()
        super().__init__()
        self.add_node("node")
        self._services: dict[str, dict] = {}
        self.downtime = 0.0
        self.held_time = 0.0
        self.route_held_time = 0.0
        self.deploy(**services)
        for _ in range(4):
            self.advance(5)

    def check_commit(self, event: CommitEvent) -> None:
        super().check_commit(event)
        for change in event.changes:
            self._subscriptions.apply_change(self.view, change)

    def named(self, key: str) -> Service:
        (service,) = self.view.find(Service, "name", f"shop_{key}")
        return service

    def behavior(self, task: Task) -> Behavior:
        container = task_spec(self.view, task).container_spec
        settings = dict(entry.split("=") for entry in container.env)
        upstreams = tuple(self.named(key).id for key in settings["USES"].split())
        exits_after = float(settings["EXITS"])
        if self.rejects_app and task.service_id == self.named("app").id:
            exits_after = exits_after or float(settings["START"])
        fault = Fault(TaskState.STARTING, exits_after, error="exit 1", reason=Reason.NONZERO_EXIT)
        return Behavior(
            fault=fault if exits_after else None,
            is_stateless=not container.mounts and "declares-volume" not in container.image,
            start_time=float(settings["START"]),
            network_use=NetworkUse(
                ports=tuple(map(int, settings["LISTENS"].split())),
                upstreams=upstreams,
                programs=tuple(settings["RUNS"].split()),
                socket_mounts=tuple(settings["SOCKETS"].split()),
            ),
        )

    def deploy(self, **changed: dict) -> dict[str, str]:
        """Return the plan's update order by service name."""
        self._services |= changed
        deployment = Deployment(project={"services": self._services, "volumes": {"uploads": {}, "data": {}}})
        planned = plan_deploy(self.view, prepare_deployment("shop", deployment), Vault(bytes(32)), ids=self.new_id)
        self.commit(*planned.changes)
        return {step.name: step.order for step in planned.plan.steps}

    def finish_update(self) -> str:
        deadline = self.now + timedelta(minutes=5)
        while not self.named("app").update_status.completed_at:
            assert self.now < deadline
            self.advance(TICK)
            app = self.named("app")
            route = self._subscriptions.endpoint(self.view, endpoint_id(self.named("nginx").id, "ingress"))
            vip = self._subscriptions.endpoint(self.view, endpoint_id(app.id, app.endpoint.virtual_ips[0].network_id))
            if route and route.awaits_replacement:
                assert vip.awaits_replacement
                self.route_held_time += TICK
            if vip.awaits_replacement:
                self.held_time += TICK
            if not self.running(app.id):
                self.downtime += TICK
        return self.named("app").update_status.state


@pytest.mark.parametrize(
    "front",
    [
        {"nginx": NGINX},
        {"nginx": NGINX | {"depends_on": ["app"]}},
        {"nginx": define("80", uses="app", ports=["8080:80"])},
        {"nginx": define("80", uses="app", ports=[{"target": 80, "published": 8080, "mode": "host"}])},
        {"nginx": define("80", uses="varnish", **ROUTE), "varnish": define(uses="app")},
    ],
    ids=["route", "depends_on", "published port", "host port", "two proxies"],
)
def test_stateless_backend_starts_first_while_its_proxy_changes_too(front: dict) -> None:
    shop = Shop(app=define(), **front)
    orders = shop.deploy(app=define(image="example:2"), nginx=front["nginx"] | {"image": "example:2"})

    assert orders["shop_app"] == "start-first"
    assert shop.finish_update() == "completed"
    assert (shop.downtime, shop.held_time) == (0, 0)


@pytest.mark.parametrize(
    ("name", "service", "client"),
    [
        ("mailer", define("9100"), define("80", depends_on=["mailer"], **ROUTE)),
        ("mailer", define("9100"), define("9090", uses="mailer", image="prom/prometheus", **ROUTE)),
        ("mailer", define(""), define("80", uses="mailer", **ROUTE)),
        ("mailer", define(), define("80", uses="mailer")),
        ("scheduler", define("9100"), define("80", uses="scheduler", **ROUTE)),
        ("billing", define("8080"), define("80", uses="billing", **ROUTE)),
        ("billing", define("8080", image="acme/web-app"), define("80", uses="billing", **ROUTE)),
        ("app", define(command='sh -c "celery -A shop beat"'), NGINX | {"image": "nginx"}),
        ("app", define(command="php artisan queue:work"), NGINX | {"image": "nginx"}),
        ("sessions", define("6379"), define("80", uses="sessions", **ROUTE)),
        ("sessions", define("7000", image="bitnami/redis:7"), define("80", uses="sessions", **ROUTE)),
        ("sessions", define("7000", command=["/bin/memcached"]), define("80", uses="sessions", **ROUTE)),
        ("sessions", define("7000", image="declares-volume"), define("80", uses="sessions", **ROUTE)),
    ],
)
def test_workers_and_data_stores_stop_first(name: str, service: dict, client: dict) -> None:
    shop = Shop(**{name: service, "site": client})
    assert shop.deploy(**{name: service | {"user": "other"}})[f"shop_{name}"] == "stop-first"


@pytest.mark.parametrize(
    ("name", "command", "client_image"),
    [
        ("billing", "billing", "caddy:2"),
        ("api", "node index.js", "example"),
        ("billing", 'sh -c "wait-for db && gunicorn --workers 2 -k uvicorn.workers.UvicornWorker shop"', "example"),
    ],
)
def test_recognized_server_starts_first(name: str, command: str, client_image: str) -> None:
    shop = Shop(**{name: define(command=command), "site": define("80", uses=name, image=client_image, **ROUTE)})
    assert shop.deploy(**{name: define(command=command, user="other")})[f"shop_{name}"] == "start-first"


@pytest.mark.parametrize(("upstreams", "is_held"), [("wiki", True), ("app wiki", False)])
def test_route_of_a_shared_proxy_does_not_wait_for_a_secondary_service(upstreams: str, is_held: bool) -> None:
    shop = Shop(nginx=define("80", uses=upstreams, **ROUTE), app=define(), wiki=define(**UPLOADS))
    shop.deploy(wiki=define(image="example:2", **UPLOADS))
    shop.advance(1)
    assert is_backend_held(shop.view, shop.named("wiki"))
    assert awaits_backend(shop.view, shop.named("nginx")) == is_held


def test_site_keeps_serving_while_only_calls_to_an_internal_service_wait() -> None:
    shop = Shop(nginx=define("80", uses="site", **ROUTE), site=define(uses="app"), app=define(**UPLOADS))
    shop.deploy(app=define(image="example:2", **UPLOADS))
    assert shop.finish_update() == "completed"
    assert shop.held_time == shop.downtime > 0
    assert shop.route_held_time == 0


@pytest.mark.parametrize(
    "keys", [UPLOADS, {"deploy": {"update_config": {"order": "stop-first"}}}, {"command": "/jobs-board"}]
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


@pytest.mark.parametrize(("programs", "order"), [("nginx", "start-first"), ("fpm nginx php", "stop-first")])
def test_built_proxy_is_recognized_by_its_programs(programs: str, order: str) -> None:
    shop = Shop(edge=define("80", uses="store", runs=programs, **ROUTE), store=define())
    assert shop.deploy(store=define(user="other"))["shop_store"] == order


@pytest.mark.parametrize(
    ("proxy", "backend", "is_held"),
    [
        ({"uses": "store"}, {}, True),
        ({"uses": "store wiki"}, {"runs": "gunicorn python"}, True),
        ({"uses": "store wiki", "runs": "caddy"}, {}, True),
        ({"uses": "wiki", "volumes": ["uploads:/run/store:ro"]}, {"listens": "", "sockets": "/uploads"}, True),
        ({"volumes": ["data:/uploads"]}, {"listens": "", "sockets": "/uploads"}, False),
        (UPLOADS, {"listens": "", "sockets": "/uploads", "runs": "celery"}, False),
        ({"depends_on": ["store"]}, {"runs": "puma", "deploy": {"endpoint_mode": "dnsrr"}}, True),
    ],
    ids=["only backend", "built server", "short timeout", "socket", "private socket", "worker's socket", "dnsrr"],
)
def test_route_waits_for_a_backend_of_any_name(proxy: dict, backend: dict, is_held: bool) -> None:
    store = define(**backend, **UPLOADS)
    shop = Shop(edge=define("80", **{"runs": "nginx"} | proxy, **ROUTE), store=store, wiki=define())
    assert shop.deploy(store=store | {"user": "other"})["shop_store"] == "stop-first"
    shop.advance(1)
    assert awaits_backend(shop.view, shop.named("edge")) == is_held


@pytest.mark.parametrize(("program", "is_held"), [("caddy", True), ("nginx", False)])
def test_published_port_waits_only_if_the_proxy_would_time_out(program: str, is_held: bool) -> None:
    shop = Shop(edge=define("443", uses="app", runs=program, ports=["8443:443"]), app=define(**UPLOADS))
    ingress = endpoint_id(shop.named("edge").id, "ingress")
    shop.deploy(app=define(image="example:2", **UPLOADS))
    shop.advance(1)
    assert build_service_endpoint(shop.view, ingress).holds_ports == is_held
    shop.advance(5)
    assert not build_service_endpoint(shop.view, ingress).holds_ports
