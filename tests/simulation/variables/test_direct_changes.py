"""Tests that deploys and rollbacks keep the scaling and the routes that no file declares, and name what they undo."""

import pytest

from cli.stack.deployed.node import DeployTargetNode
from common.auth.caller import DEPLOY, Caller
from tests.simulation.sequences.target import Disturbance
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

SHOP = "http://shop.internal:80"
CUSTOMER = "http://customer.internal:80"
ADD_CUSTOMER = f"service update --detach --web-add {CUSTOMER} shop_web"


def write(laptop: Checkout, release: str = "1", web: str = SHOP, more: str = "", rest: str = "") -> None:
    service = f"image: app, environment: [RELEASE={release}], x-shoal: {{web: [{web}]}}, {more}"
    laptop.write({"compose.yaml": f"services:\n  web: {{{service}}}\n{rest}"})


def deploy(laptop: Checkout, release: str = "1", web: str = SHOP, more: str = "", rest: str = "") -> str:
    write(laptop, release, web, more, rest)
    return laptop.shoal("up --wait", 1 if release == "crash" else 0)


def replicas(laptop: Checkout, name: str = "web") -> int:
    return laptop.service(name)["Spec"]["Mode"]["Replicated"]["Replicas"]


def routes(laptop: Checkout, name: str = "web") -> dict[str, int]:
    web = laptop.service(name)["Spec"].get("Web", ())
    return {route["Host"].removesuffix(".internal"): route.get("Port", 0) for route in web}


def running_tasks(laptop: Checkout) -> set[str]:
    return {task["ID"] for task in laptop.cluster.get("/tasks") if task["DesiredState"] == "running"}


def add_direct_changes(laptop: Checkout) -> None:
    laptop.shoal("service scale --detach shop_web=3")
    laptop.shoal(ADD_CUSTOMER)


def has_direct_changes(laptop: Checkout, name: str = "web") -> bool:
    return (replicas(laptop, name), routes(laptop, name)) == (3, {"shop": 80, "customer": 80})


def test_release_and_its_rollback_keep_scaling_and_route(laptop: Checkout) -> None:
    deploy(laptop)
    add_direct_changes(laptop)

    output = deploy(laptop, "2")
    assert has_direct_changes(laptop)
    assert "service web: keeping 3 replicas" in output
    assert "service web: keeping routes that were added directly: customer.internal" in output
    assert "undoing" not in output

    laptop.shoal("rollback --yes")
    assert has_direct_changes(laptop)
    assert laptop.environment() == {"RELEASE": "1"}


def test_unchanged_files_change_nothing(laptop: Checkout) -> None:
    deploy(laptop)
    add_direct_changes(laptop)
    laptop.cluster.wait(20)
    before = (running_tasks(laptop), laptop.service()["Spec"], laptop.revision())

    assert "keeping 3 replicas" in laptop.shoal("plan")
    laptop.shoal("up --wait")
    assert (running_tasks(laptop), laptop.service()["Spec"], laptop.revision()) == before


@pytest.mark.parametrize(
    ("first", "scaled", "second", "expected", "reason"),
    [
        ("deploy: {replicas: 3}", 3, "", 1, "the last deploy set the count"),
        ("scale: 2", 4, "", 1, "the last deploy set the count"),
        ("", 0, "", 1, "a deploy starts every service"),
        ("", 3, "deploy: {replicas: 1}", 1, "the deploy sets the count"),
        ("scale: 2", 4, "scale: 2", 2, "the deploy sets the count"),
    ],
)
def test_count_returns_to_the_declared_one(
    laptop: Checkout, first: str, scaled: int, second: str, expected: int, reason: str
) -> None:
    deploy(laptop, more=first)
    laptop.shoal(f"service scale shop_web={scaled}")
    assert f"scaling from {scaled} to {expected}, because {reason}" in deploy(laptop, more=second)
    assert replicas(laptop) == expected


def test_scale_flag_lasts_for_one_deploy(laptop: Checkout) -> None:
    write(laptop)
    laptop.shoal("up --wait --scale web=3")
    assert "scaling from 3 to 1" in laptop.shoal("up --wait")
    assert replicas(laptop) == 1


def test_rollback_keeps_a_count_above_the_declared_one(laptop: Checkout) -> None:
    deploy(laptop, "1", more="scale: 2")
    deploy(laptop, "2", more="scale: 3")
    laptop.shoal("rollback --yes")
    assert replicas(laptop) == 2

    laptop.shoal("service scale shop_web=4")
    laptop.shoal("rollback --yes --to 2")
    assert replicas(laptop) == 4


def test_removed_autoscaling_returns_to_one(laptop: Checkout) -> None:
    deploy(laptop, more="deploy: {autoscale: {min: 2, max: 3, cpu: 50}}")
    deploy(laptop)
    assert replicas(laptop) == 1


def test_count_gives_way_to_a_new_sidecar(laptop: Checkout) -> None:
    deploy(laptop)
    laptop.shoal("service scale shop_web=3")
    assert "allows only one task" in deploy(laptop, rest="  agent: {image: app, network_mode: 'service:web'}")
    assert replicas(laptop) == 1


def test_dropped_route_is_removed_even_after_a_failed_release(laptop: Checkout) -> None:
    deploy(laptop, web=f"{SHOP}, http://old.internal:80", more="scale: 2")
    laptop.shoal(ADD_CUSTOMER)
    deploy(laptop, "crash")
    assert (replicas(laptop), {*routes(laptop)}) == (2, {"shop", "old", "customer"})

    assert "undoing" not in deploy(laptop, "2")
    assert (replicas(laptop), {*routes(laptop)}) == (1, {"shop", "customer"})


def test_declared_route_belongs_to_the_files_from_then_on(laptop: Checkout) -> None:
    deploy(laptop)
    laptop.shoal(ADD_CUSTOMER)
    assert "the files now declare" in deploy(laptop, web=f"{SHOP}, {CUSTOMER}")
    deploy(laptop)
    assert routes(laptop) == {"shop": 80}


def test_rollback_keeps_a_direct_route_that_the_undone_release_declared(laptop: Checkout) -> None:
    deploy(laptop)
    laptop.shoal(ADD_CUSTOMER)
    deploy(laptop, "2", web=f"{SHOP}, {CUSTOMER}, http://new.internal:80")
    laptop.shoal("up --wait")

    laptop.shoal("rollback --yes")
    assert routes(laptop) == {"shop": 80, "customer": 80}
    assert "keeping routes" in deploy(laptop, "3")


def test_rollback_restores_the_password_of_a_direct_route(laptop: Checkout) -> None:
    settings = {"more": "secrets: [users]", "rest": "secrets: {users: {file: users.txt}}"}
    laptop.write({"users.txt": "ann:first"})
    deploy(laptop, **settings)
    laptop.shoal(f"service update --web-add address={CUSTOMER},basic-auth-secret=shop_users shop_web")
    laptop.write({"users.txt": "ann:second"})
    deploy(laptop, "2", web=f"{SHOP}, {CUSTOMER}", **settings)

    laptop.shoal("rollback --yes")
    assert laptop.service()["Spec"]["Web"][1]["Accounts"] == laptop.cluster.get("/secrets/shop_users")["ID"]


@pytest.mark.parametrize("is_deleted", [False, True])
def test_rollback_never_leaves_a_direct_route_without_its_password(laptop: Checkout, is_deleted: bool) -> None:
    laptop.write({"users.txt": "ann:first"})
    laptop.shoal("secret create Users users.txt")
    deploy(laptop)
    laptop.shoal(f"service update --web-add address={CUSTOMER},basic-auth-secret=Users shop_web")
    deploy(laptop, "2", web=f"{SHOP}, {CUSTOMER}")
    if is_deleted:
        deploy(laptop, "3", web=f"{SHOP}, {CUSTOMER}")
        laptop.shoal("secret rm Users")

    output = laptop.shoal("rollback --yes --to 1")
    assert ("removing the route customer.internal" in output) is is_deleted
    assert ["Accounts" in route for route in laptop.service()["Spec"]["Web"][1:]] == ([] if is_deleted else [True])


@pytest.mark.parametrize("command", ["up --wait", "up --wait api"])
def test_another_service_takes_over_a_direct_route(laptop: Checkout, command: str) -> None:
    deploy(laptop)
    laptop.shoal(ADD_CUSTOMER)
    write(laptop, rest=f"  api: {{image: app, x-shoal: {{web: '{CUSTOMER}'}}}}")
    assert "the files now declare routes that were added directly: customer.internal" in laptop.shoal(command)
    assert (routes(laptop), routes(laptop, "api")) == ({"shop": 80}, {"customer": 80})


def test_declared_hostname_leaves_the_redirects_of_a_direct_route(laptop: Checkout) -> None:
    deploy(laptop)
    laptop.shoal(f"service update --web-add address={CUSTOMER},redirect-from=www.internal shop_web")
    deploy(laptop, web=f"{SHOP}, http://www.internal:80")
    assert {*routes(laptop)} == {"shop", "www", "customer"}


def test_route_from_a_direct_label_stays(laptop: Checkout) -> None:
    deploy(laptop)
    laptop.shoal(f"service update --label-add shoal.web={CUSTOMER} shop_web")
    assert "undoing" not in deploy(laptop, "2")
    assert routes(laptop) == {"shop": 80, "customer": 80}


def test_kept_route_follows_the_declared_routes_to_another_port(laptop: Checkout) -> None:
    deploy(laptop)
    laptop.shoal(ADD_CUSTOMER)
    deploy(laptop, "2", web="http://shop.internal:8080")
    assert routes(laptop) == {"shop": 8080, "customer": 8080}
    laptop.shoal("rollback --yes")
    assert routes(laptop) == {"shop": 80, "customer": 80}


def test_kept_route_is_named_if_its_port_has_no_successor(laptop: Checkout) -> None:
    deploy(laptop, web=f"{SHOP}, http://admin.internal:81")
    laptop.shoal("service update --web-add http://customer.internal:81 shop_web")
    assert "no longer use port 81, the target of customer.internal" in deploy(laptop)
    assert routes(laptop) == {"shop": 80, "customer": 81}


def test_kept_route_gets_the_new_content_of_a_secret(laptop: Checkout) -> None:
    settings = {"more": "secrets: [users]", "rest": "secrets: {users: {file: users.txt}}"}
    laptop.write({"users.txt": "ann:first"})
    deploy(laptop, **settings)
    laptop.shoal(f"service update --web-add address={CUSTOMER},basic-auth-secret=shop_users shop_web")

    laptop.write({"users.txt": "ann:second"})
    assert "undoing" not in deploy(laptop, **settings)
    assert laptop.service()["Spec"]["Web"][1]["Accounts"] == laptop.cluster.get("/secrets/shop_users")["ID"]


def test_renamed_service_inherits_scaling_and_route(laptop: Checkout) -> None:
    deploy(laptop)
    add_direct_changes(laptop)
    laptop.write({"compose.yaml": f"services: {{app: {{image: app, x-shoal: {{web: '{SHOP}'}}}}}}"})
    laptop.shoal("up --wait")
    assert has_direct_changes(laptop, "app")


def test_unrecognized_rename_names_the_lost_scaling_and_route(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app}}"})
    laptop.shoal("up --wait")
    add_direct_changes(laptop)

    laptop.write({"compose.yaml": "services: {app: {image: app}}"})
    assert "removing" not in laptop.shoal("plan app", 2)
    output = laptop.shoal("up --wait")
    assert "service web: removing its 3 replicas, which were set directly" in output
    assert "service web: removing routes that were added directly: customer.internal" in output


def test_rollback_of_a_rename_is_not_a_direct_change(laptop: Checkout) -> None:
    deploy(laptop)
    for release, code in (("crash", 1), ("crash", 1), ("2", 0)):
        service = f"image: app, environment: [RELEASE={release}], x-shoal: {{web: '{SHOP}'}}"
        laptop.write({"compose.yaml": f"services: {{app: {{{service}}}}}"})
        assert "undoing" not in laptop.shoal("up --wait", code)


def test_direct_change_after_a_failed_release_is_named(laptop: Checkout) -> None:
    deploy(laptop)
    deploy(laptop, "crash")
    laptop.shoal("service update --env-add DEBUG=1 shop_web")
    assert "undoing direct changes to environment.DEBUG\n" in deploy(laptop, "2")


@pytest.mark.parametrize("is_during_update", [False, True])
def test_automatic_rollback_keeps_scaling_and_route(laptop: Checkout, is_during_update: bool) -> None:
    settings = {"more": "depends_on: {db: {condition: service_started}}", "rest": "  db: {image: app}"}
    deploy(laptop, **settings)
    if not is_during_update:
        add_direct_changes(laptop)

    laptop.shoal("compose stop db")  # the update waits for it
    write(laptop, "crash", **settings)
    laptop.cluster.run_command(laptop.directory, ["up", "--no-deps", "web"], Disturbance(0.5, "KILL"))
    if is_during_update:
        assert laptop.environment() == {"RELEASE": "crash"}
        add_direct_changes(laptop)
    laptop.shoal("compose start db")
    laptop.cluster.wait(90)

    assert laptop.environment() == {"RELEASE": "1"}
    assert has_direct_changes(laptop)


def test_undone_changes_are_named_without_values(laptop: Checkout) -> None:
    deploy(laptop, web=f"{SHOP}, http://admin.internal:80")
    laptop.shoal("service update --env-add TOKEN=hunter2 --image app:fix --web-rm admin.internal shop_web")

    output = deploy(laptop, "2", web=f"{SHOP}, http://admin.internal:80")
    (line,) = [line for line in output.splitlines() if "undoing" in line]
    assert line == "service web: undoing direct changes to image, environment.TOKEN, the route admin.internal"
    assert "hunter2" not in output


def test_undone_change_of_a_declared_digest_is_named(laptop: Checkout) -> None:
    def deploy_digest(digit: str) -> str:
        laptop.write({"compose.yaml": f"services: {{web: {{image: 'app:1@sha256:{digit * 64}'}}}}"})
        return laptop.shoal("up --wait")

    deploy_digest("1")
    assert "undoing" not in deploy_digest("2")
    laptop.shoal(f"service update --image app:1@sha256:{'3' * 64} shop_web")
    assert "undoing direct changes to image" in deploy_digest("2")


def test_change_that_the_files_adopt_is_not_named(laptop: Checkout) -> None:
    deploy(laptop)
    laptop.shoal("service update --env-add RELEASE=2 shop_web")
    assert "undoing" not in deploy(laptop, "2")


def test_stack_deploy_resets_scaling_and_route(laptop: Checkout) -> None:
    write(laptop)
    laptop.shoal("stack deploy -c compose.yaml shop")
    add_direct_changes(laptop)
    laptop.shoal("stack deploy -c compose.yaml shop")
    assert (replicas(laptop), routes(laptop)) == (1, {"shop": 80})


@pytest.mark.parametrize(("port", "note"), [(80, "keeping routes"), (8080, "no longer use port 80")])
def test_deploy_user_keeps_the_route_of_an_admin_as_it_is(laptop: Checkout, port: int, note: str) -> None:
    deploy(laptop, web="http://www.shop.internal:80")
    laptop.shoal(ADD_CUSTOMER)

    write(laptop, "2", web=f"http://www.shop.internal:{port}")
    result = laptop.cluster.run_command(laptop.directory, ["up", "--wait"], None, Caller("ci", DEPLOY, ("shop",)))
    assert result.code == 0, result.output
    assert note in result.output
    assert routes(laptop) == {"www.shop": port, "customer": 80}


def test_rollback_of_a_deploy_user_keeps_an_unchanged_route_of_an_admin(laptop: Checkout) -> None:
    deploy(laptop, web="http://www.shop.internal:80")
    laptop.shoal(ADD_CUSTOMER)
    deploy(laptop, "2", web=f"http://www.shop.internal:80, {CUSTOMER}")

    result = laptop.cluster.run_command(laptop.directory, ["rollback", "--yes"], None, Caller("ci", DEPLOY, ("shop",)))
    assert result.code == 0, result.output
    assert routes(laptop) == {"www.shop": 80, "customer": 80}


def test_preview_gets_and_keeps_no_direct_change(laptop: Checkout) -> None:
    deploy(laptop)
    add_direct_changes(laptop)
    laptop.shoal("preview create shop-pr --domain preview.internal")

    for release in ("1", "2"):
        write(laptop, release, web="http://shop-pr-1.preview.internal:80")
        assert "directly" not in laptop.shoal("up -p shop-pr-1 --wait")
        spec = laptop.cluster.get("/services/shop-pr-1_web")["Spec"]
        assert (spec["Mode"]["Replicated"]["Replicas"], len(spec["Web"])) == (1, 1)
        laptop.shoal("service scale shop-pr-1_web=2")


def test_development_node_resets_scaling_as_compose_does(laptop: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DeployTargetNode, "is_development", True)
    monkeypatch.setattr("manager.validation.node_policy.is_development_cluster", lambda view: True)
    deploy(laptop)
    add_direct_changes(laptop)
    deploy(laptop)
    assert (replicas(laptop), routes(laptop)) == (1, {"shop": 80})


def test_direct_changes_do_not_stop_a_deploy_from_fewer_files(laptop: Checkout) -> None:
    write(laptop)
    laptop.write({"debug.yaml": "services: {web: {environment: [DEBUG=1]}}"})
    laptop.shoal("up --wait -f compose.yaml -f debug.yaml")
    add_direct_changes(laptop)
    laptop.shoal("up --wait -f compose.yaml")
    assert has_direct_changes(laptop)


def test_revision_of_an_earlier_release_tells_what_was_declared(laptop: Checkout) -> None:
    deploy(laptop, web=f"{SHOP}, http://old.internal:80")
    add_direct_changes(laptop)
    laptop.cluster.world.drop_newer_fields()

    assert "undoing" not in deploy(laptop, "2")
    assert has_direct_changes(laptop)


@pytest.mark.parametrize("release", ["1", "2"])
def test_declared_route_that_a_service_rollback_restores_is_not_direct(laptop: Checkout, release: str) -> None:
    deploy(laptop, web=f"{SHOP}, {CUSTOMER}")
    deploy(laptop, release)
    laptop.shoal("service rollback shop_web")
    assert routes(laptop) == {"shop": 80, "customer": 80}

    assert "added directly" not in deploy(laptop, release)
    assert routes(laptop) == {"shop": 80}

    laptop.shoal(ADD_CUSTOMER)
    deploy(laptop, release)
    assert routes(laptop) == {"shop": 80, "customer": 80}


def test_direct_route_that_a_service_rollback_restores_stays(laptop: Checkout) -> None:
    deploy(laptop)
    deploy(laptop, "2")
    laptop.shoal(ADD_CUSTOMER)
    laptop.shoal("service update --detach --web-rm customer.internal shop_web")
    laptop.shoal("service rollback shop_web")
    deploy(laptop, "3")
    assert routes(laptop) == {"shop": 80, "customer": 80}


def test_failed_rename_keeps_a_direct_route_that_was_once_declared(laptop) -> None:
    def deploy_as(key: str, release: str, web: str = SHOP, code: int = 0) -> None:
        service = (
            f"{{image: app, volumes: ['data:/data'], environment: [RELEASE={release}], x-shoal: {{web: [{web}]}}}}"
        )
        laptop.write({"compose.yaml": f"services:\n  {key}: {service}\nvolumes: {{data: {{}}}}"})
        laptop.shoal("up --wait", code)

    deploy_as("web", "1", f"{SHOP}, {CUSTOMER}")
    deploy_as("web", "2")
    laptop.shoal(ADD_CUSTOMER)
    deploy_as("app", "crash", code=1)
    deploy_as("app", "3")
    assert routes(laptop, "app") == {"shop": 80, "customer": 80}
