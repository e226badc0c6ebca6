"""Tests what an import from Docker Compose copies, keeps and refuses."""

from contextvars import copy_context

import pytest
from msgspec.structs import replace

from common.auth import caller
from common.compose.import_choice import ASK_ABOUT_IMPORT
from common.compose.names import COMPOSE_MODE_LABEL
from common.errors import Conflict, Forbidden, ShoalError
from common.model import Cluster, Deployment, Node, PinnedImage, Service, SlotPin, Volume
from common.model.compose_import import (
    IMPORTED,
    SHOAL_ENGINE,
    STARTING,
    ComposeContainer,
    ComposeMount,
    ComposeNetwork,
    FoundComposeProject,
)
from common.protocol.compose_import_api import ImportReport, digest_value
from manager.scheduling.scheduler.pins import find_volume_anchor
from manager.stacks.compose_import.networks import compare_networks
from manager.stacks.compose_import.planning import check_nothing_left_behind, describe_possible_projects, plan_import
from manager.stacks.compose_import.transitions import abandon_import, advance_import
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.removal.teardown import plan_stack_removal
from manager.state.stacks.compose_imports import active_imports, store_import
from manager.state.vault import Vault
from manager.state.volumes.slot_pins import new_slot_pin, pin_id
from manager.store.base import DeleteObject, PutObject
from manager.validation.operations import check_operations_undisturbed
from tests.simulation.cluster import Simulation

VAULT = Vault(bytes(32))
RUNNING_DIGEST = "sha256:" + "1" * 64
PGDATA = ComposeMount(target="/data", source="/docker/pgdata", volume="blog_pgdata")
ANONYMOUS = ComposeMount(target="/cache", source="/docker/abc", volume="abc", is_anonymous=True)
NETWORK = ComposeNetwork(name="blog_default", subnets=["172.18.0.0/16"], definition='{"Name": "blog_default"}')
DEPLOY = {"labels": {COMPOSE_MODE_LABEL: "true"}}
OPENED_PORT = (
    "service web: port 80/tcp opens on every node, and this server's firewall rules do not protect the others. "
    "To keep it on one node, publish it with `mode: host`"
)


def new_cluster(*volumes):
    cluster = Simulation()
    for name in ("one", "two"):
        cluster.add_node(name)
        node = cluster.view.get(Node, name)
        cluster.commit(PutObject(replace(node, description=replace(node.description, volumes=[*volumes]))))
    return cluster


def compose_project(*, is_running=True, **db_fields):
    base = ComposeContainer(
        is_running=is_running, restart_policy="always", image_id="sha256:web", networks=["blog_default"]
    )
    web = replace(base, id="w", name="blog-web-1", service="web", image="web:1", published_ports={"80/tcp": 80})
    db = replace(base, id="d", name="blog-db-1", service="db", hostname="abc123", volumes=[PGDATA])
    db = replace(db, image="postgres", image_id="sha256:id", image_digest=RUNNING_DIGEST)
    return FoundComposeProject(
        node_id="two", containers=[replace(db, **db_fields), web], volumes=[PGDATA], networks=[NETWORK]
    )


def prepare(found=None, *, db=None, pgdata=None, choice="import"):
    services = {
        "db": {"image": "postgres", "volumes": ["pgdata:/data"], "deploy": DEPLOY, **(db or {})},
        "web": {"image": "web:1", "ports": ["80:80"], "depends_on": ["db"], "deploy": DEPLOY},
    }
    project = {
        "services": services,
        "volumes": {"pgdata": pgdata or {}, "path.app": {}},
        "networks": {"proxy": {"external": True}},
        "secrets": {"key": {"file": "key"}},
    }
    deployment = Deployment(
        project=project,
        contents={"secrets.key": b"laptop"},
        images={"db": PinnedImage(digest="sha256:" + "2" * 64)},
        import_choice=choice,
        compose_projects=[found or compose_project()],
        accepted_differences=[OPENED_PORT],
    )
    return prepare_deployment("blog", deployment)


def plan_record(prepared):
    return plan_import(new_cluster().view, prepared, VAULT).plan.compose_import


def begin_import():
    cluster = new_cluster()
    cluster.commit(*plan_import(cluster.view, prepare(), VAULT).changes)
    return cluster


def test_database_keeps_its_digest_and_hostname():
    [db] = begin_import().view.find(Service, "name", "blog_db")
    assert db.spec.task_template.container_spec.image == f"postgres:latest@{RUNNING_DIGEST}"
    assert db.slot_hostnames == {f"{db.id}.1": "abc123"}


def test_record_orders_containers_and_holds_no_variables():
    found = compose_project(variables={"KEY": digest_value(b"x"), "PATH": "1"}, image_variables=["PATH"])
    db, web = plan_record(prepare(found, db={"environment": {"KEY": "x", "NEW": "y"}})).containers
    assert db.start_order < web.start_order
    assert not db.variables


def test_only_a_changed_network_alias_is_shown():
    found = compose_project(aliases=["blog-db-1", "db", "postgres"])

    def list_alias_changes(**settings):
        prepared = prepare(found, db=settings)
        return [each.text for each in compare_networks(prepared, prepared.services, found) if "aliases" in each.text]

    assert list_alias_changes() == ["service db: its network aliases change from postgres to none"]
    assert list_alias_changes(networks={"default": {"aliases": ["postgres"]}}) == []


def test_external_volume_is_copied():
    [volume] = plan_record(prepare(pgdata={"external": True, "name": "blog_pgdata"})).volumes
    assert (volume.name, volume.sources, volume.labels) == ("blog_pgdata", {"": "/docker/pgdata"}, {})


def test_nested_project_paths_are_copied_once():
    old = [ComposeMount(target="/a", source="/srv/app"), ComposeMount(target="/b", source="/srv/app/db")]
    new = [
        {"type": "volume", "source": "path.app", "target": target, "volume": {"subpath": subpath}}
        for target, subpath in (("/a", "content"), ("/b", "content/db"))
    ]
    [volume] = plan_record(prepare(compose_project(volumes=old), db={"volumes": new})).volumes
    assert volume.sources == {"content": "/srv/app"}


def test_volume_on_shoal_is_neither_copied_nor_deleted_by_a_revert():
    prepared = prepare(replace(compose_project(), engine=SHOAL_ENGINE))
    record = plan_import(new_cluster("blog_pgdata").view, prepared, VAULT).plan.compose_import
    assert (record.volumes, record.new_volumes) == ([], [])


@pytest.mark.parametrize(
    ("container", "service", "message"),
    [
        ({}, {"image": "postgres:18"}, "has data from postgres, but would run postgres:18"),
        ({}, {"volumes": []}, "would lose volume blog_pgdata at /data"),
        ({}, {"volumes": ["/srv/db:/data"]}, "would lose volume blog_pgdata"),
        ({}, {"networks": ["proxy"]}, "networks change from blog_default to proxy"),
        ({}, {"volumes": ["pgdata:/data", "/srv:/srv"]}, "a mount at /srv is added"),
        ({"volumes": [replace(PGDATA, read_only=True)]}, {}, "/data becomes writable"),
        ({"has_lost_image": True}, {}, "gets the current postgres"),
        ({"image_id": ""}, {}, "--force-recreate"),
        ({"networks": ["none"]}, {"network_mode": "none"}, "blog-db-1 is removed after the import"),
        ({}, {"network_mode": "host"}, "is on network host"),
        ({}, {"deploy": {**DEPLOY, "placement": {"constraints": ["node.id==one"]}}}, "excludes the node"),
        ({"image": "cloudflare/cloudflared"}, {"image": "cloudflare/cloudflared"}, "runs a tunnel"),
        ({}, {"deploy": {**DEPLOY, "mode": "global"}}, "db is global"),
        (
            {"volumes": [ComposeMount(target="/www", source="/srv/www", read_only=True)]},
            {"volumes": ["/srv/www:/www:ro"], "deploy": {**DEPLOY, "mode": "global"}},
            "db is global",
        ),
        ({"service": "other"}, {}, "has no service other"),
        ({"volumes": [replace(PGDATA, is_remote=True)]}, {}, "plugins are not supported"),
        ({"volumes": [ANONYMOUS]}, {"deploy": {**DEPLOY, "replicas": 0}}, "has no replica 1"),
        ({"volumes": [ANONYMOUS, replace(ANONYMOUS, target="/b")]}, {}, "separate copies"),
        ({"volumes": [ComposeMount(target="/run/secrets/key", digest="1")]}, {"secrets": ["key"]}, "other content"),
    ],
)
def test_unfaithful_import_is_refused(container, service, message):
    with pytest.raises(Conflict, match=message):
        plan_record(prepare(compose_project(**container), db=service))


def test_existing_volume_is_never_replaced():
    with pytest.raises(ShoalError, match="blog_pgdata already exists"):
        plan_import(new_cluster("blog_pgdata").view, prepare(), VAULT)


def test_refusal_names_the_swarm_guide_while_docker_is_stopped():
    stopped = replace(compose_project(), containers=[], obstacles=["its dockerd is not running"])
    with pytest.raises(Conflict, match="A Swarm stack cannot be imported: copy its volumes"):
        check_nothing_left_behind(new_cluster().view, prepare(stopped, choice="ask"))


def test_first_deploy_asks_until_the_stack_has_its_own_volumes():
    taken_down = replace(compose_project(), containers=[])
    with pytest.raises(Conflict, match=r"Docker on node two.*blog_pgdata.*--import.*--start-empty"):
        check_nothing_left_behind(new_cluster().view, prepare(taken_down, choice="ask"))
    check_nothing_left_behind(new_cluster().view, prepare(taken_down, choice="start empty"))
    check_nothing_left_behind(new_cluster("blog_pgdata").view, prepare(taken_down, choice="ask"))
    with pytest.raises(Conflict, match="is already running"):
        check_nothing_left_behind(new_cluster("blog_pgdata").view, prepare(choice="ask"))


def test_stack_cannot_be_changed_during_its_import():
    view = begin_import().view
    for changes in (plan_deploy(view, prepare(), VAULT).changes, plan_stack_removal(view, "blog")[0]):
        with pytest.raises(Conflict, match="is being imported"):
            check_operations_undisturbed(view, changes)


def test_abandoned_import_starts_and_deletes_nothing():
    cluster = begin_import()
    cluster.commit(*abandon_import(cluster.view, active_imports(cluster.view)[0], "restored"))
    assert [service.stopped for service in cluster.view.all(Service)] == [True, True]
    assert not cluster.view.all(Volume)
    assert not active_imports(cluster.view)


def test_only_admins_can_import():
    context = copy_context()
    context.run(caller.set_caller, caller.Caller("ci", caller.DEPLOY, ("blog",)))
    with pytest.raises(Forbidden, match="requires the admin role"):
        context.run(plan_record, prepare())


def test_stopped_project_is_published_without_a_test():
    cluster = new_cluster()
    prepared = prepare(
        compose_project(is_running=False, volumes=[PGDATA, ComposeMount(target="/logs", source="/srv/logs")]),
        db={"volumes": ["pgdata:/data", "/srv/logs:/logs"]},
    )
    cluster.commit(*plan_import(cluster.view, prepared, VAULT).changes)
    for _ in range(3):
        cluster.commit(*advance_import(cluster.view, active_imports(cluster.view)[0], ImportReport(is_done=True)))
    cluster.advance(10)
    assert active_imports(cluster.view)[0].state == STARTING
    assert [cluster.running(service.id)[0].node_id for service in cluster.view.all(Service)] == ["two", "two"]


def test_import_replaces_the_pins_of_a_removed_stack():
    cluster = new_cluster()
    found = compose_project(is_running=False, volumes=[PGDATA, ComposeMount(target="/logs", source="/srv/logs")])
    prepared = prepare(found, db={"volumes": ["pgdata:/data", "/srv/logs:/logs"]})
    for slot in (1, 2):
        pin = new_slot_pin(Service(id="removed", spec=prepared.services["db"]), slot)
        cluster.commit(PutObject(replace(pin, id=pin_id(pin.spec.name), node_id="one", host_paths=["/srv/logs"])))

    cluster.commit(*plan_import(cluster.view, prepared, VAULT).changes)
    assert find_volume_anchor(cluster.view, "blog_pgdata", "two") is None

    for _ in range(3):
        cluster.commit(*advance_import(cluster.view, active_imports(cluster.view)[0], ImportReport(is_done=True)))
    assert [pin.node_id for pin in cluster.view.find(SlotPin, "service", "blog_db")] == ["two", "two"]
    assert find_volume_anchor(cluster.view, "blog_pgdata", "one").node_id == "two"


def test_only_the_accepted_differences_are_imported():
    view = new_cluster().view
    found = replace(compose_project(), host_references={"/etc/crontab": ["blog-db-1"]})
    plan = plan_import(view, prepare(found), VAULT, is_dry_run=True).plan
    assert any("subnet changes from 172.18.0.0/16" in note for note in plan.notes)

    def accept(project):
        prepared = prepare(project)
        deployment = replace(prepared.deployment, accepted_differences=[OPENED_PORT, *plan.compose_import.unaccepted])
        return plan_import(view, prepared._replace(deployment=deployment), VAULT)

    assert accept(found).changes
    with pytest.raises(Conflict, match="/etc/nginx/site mentions /docker/pgdata"):
        accept(replace(found, host_references={"/etc/nginx/site": ["/docker/pgdata"]}))


@pytest.mark.parametrize("is_running", [True, False])
def test_project_behind_a_shared_proxy_needs_an_entrance(is_running):
    shared = ComposeNetwork(name="proxy", neighbors=["traefik"], has_running_neighbors=True)
    prepared = prepare(replace(compose_project(is_running=is_running), networks=[NETWORK, shared]))
    prepared.services["web"] = replace(prepared.services["web"], endpoint_spec=None)
    with pytest.raises(Conflict, match=r"proxy \(traefik\).*--labels traefik"):
        plan_import(new_cluster().view, prepared, VAULT, is_dry_run=True)


def test_failed_survey_stops_a_first_deploy_unless_the_node_has_no_docker():
    cluster = new_cluster()
    failed = FoundComposeProject(node_id="two", obstacles=["timeout"], is_incomplete=True)
    unreachable = replace(failed, is_unreachable=True)
    with pytest.raises(Conflict, match=r"cannot check.*timeout"):
        check_nothing_left_behind(cluster.view, prepare(failed, choice="ask"))
    check_nothing_left_behind(cluster.view, prepare(failed, choice="start empty"))
    check_nothing_left_behind(cluster.view, prepare(unreachable, choice="ask"))

    node = cluster.view.get(Node, "two")
    cluster.commit(PutObject(replace(node, description=replace(node.description, has_docker=True))))
    with pytest.raises(Conflict, match="cannot check"):
        check_nothing_left_behind(cluster.view, prepare(unreachable, choice="ask"))


def test_second_clone_on_the_server_does_not_start_empty():
    found = compose_project(is_running=False, volumes=[ComposeMount(target="/data", source="/srv/blog/data")])
    with pytest.raises(Conflict, match="/srv/blog/data"):
        check_nothing_left_behind(
            new_cluster().view, prepare(found, db={"volumes": ["/clone/data:/data"]}, choice="ask")
        )


def test_container_of_compose_1_is_also_fenced_under_its_current_name():
    prepared = prepare(compose_project(name="blog_db_1", networks=["proxy"]))
    record = plan_import(new_cluster().view, prepared, VAULT, is_dry_run=True).plan.compose_import
    assert record.placeholders == ["blog-db-1", "blog_db_1"]


def test_router_that_would_be_closed_stops_the_import():
    cluster = new_cluster()
    [stored] = cluster.view.all(Cluster)
    cluster.commit(PutObject(replace(stored, web=replace(stored.web, traefik=True))))

    def plan_with(middleware):
        labels = {
            "traefik.enable": "true",
            "traefik.http.routers.db.rule": "Host(`db.localhost`)",
            "traefik.http.routers.db.middlewares": middleware,
            "traefik.http.services.db.loadbalancer.server.port": "80",
        }
        prepared = prepare(db={"labels": labels})
        web = prepared.services["web"]
        shared = {"traefik.enable": "true", "traefik.http.middlewares.shared.compress": "true"}
        prepared.services["web"] = replace(web, labels=web.labels | shared)
        return plan_import(cluster.view, prepared, VAULT, is_dry_run=True)

    assert plan_with("shared").changes
    with pytest.raises(Conflict, match=r"(?s)auth@file.*db.localhost.* 503"):
        plan_with("auth@file")


@pytest.mark.parametrize(
    ("services", "volumes", "is_advised"),
    [(["web"], {}, False), (["db"], {"data": {}}, True), (["db", "web"], {}, True)],
)
def test_project_with_the_same_services_is_suggested_unless_it_is_one_service_without_data(
    services, volumes, is_advised
):
    project = {"services": {name: {"image": name, "deploy": DEPLOY} for name in services}, "volumes": volumes}
    deployment = Deployment(project=project, import_choice=ASK_ABOUT_IMPORT, other_projects={"shop": services})
    notes = describe_possible_projects(new_cluster().view, prepare_deployment("blog", deployment))
    assert any("Docker's project shop" in note for note in notes) == is_advised


def dry_run(prepared, cluster=None):
    prepared = prepared._replace(deployment=replace(prepared.deployment, accepted_differences=[]))
    return plan_import((cluster or new_cluster()).view, prepared, VAULT, is_dry_run=True).plan


def test_port_needs_acceptance_only_if_it_opens_on_more_nodes():
    local_ports = ["127.0.0.1:5432:5432", {"target": 81, "published": "81", "mode": "host"}]
    assert dry_run(prepare(db={"ports": local_ports})).compose_import.unaccepted == [OPENED_PORT]

    alone = new_cluster()
    alone.commit(DeleteObject(alone.view.get(Node, "one")))
    assert dry_run(prepare(), alone).compose_import.unaccepted == []


@pytest.mark.parametrize(
    ("other_path", "is_in_place", "is_split"),
    [
        ("/srv/media", False, True),
        ("/srv", False, True),
        ("/srv/media/new", False, True),
        ("/srv/media2", False, False),
        ("/srv/media", True, False),
    ],
)
def test_copied_path_is_listed_and_needs_acceptance_if_it_is_shared(other_path, is_in_place, is_split):
    found = compose_project(is_running=False, volumes=[ComposeMount(target="/data", source="/srv/media")])
    found = replace(found, outside_mounts={"backup": [other_path]})
    plan = dry_run(prepare(found, db={"volumes": ["/srv/media:/data" if is_in_place else "path.app:/data"]}))
    assert any("container backup shares /srv/media" in text for text in plan.compose_import.unaccepted) == is_split
    assert any("/srv/media becomes a copy" in note for note in plan.notes) != is_in_place


def test_secret_file_is_listed_as_a_copy():
    secret = ComposeMount(target="/run/secrets/key", source="/srv/key", read_only=True, digest=digest_value(b"laptop"))
    plan = dry_run(prepare(compose_project(volumes=[PGDATA, secret]), db={"secrets": ["key"]}))
    assert [note.split()[0] for note in plan.notes if "becomes a copy" in note] == ["/srv/key"]


@pytest.mark.parametrize("has_fence", [True, False, None])
def test_first_deploy_warns_after_a_return_to_compose(has_fence):
    cluster = new_cluster("blog_pgdata")
    cluster.commit(store_import(cluster.view, replace(plan_record(prepare()), state=IMPORTED)))
    taken_down = replace(compose_project(), containers=[], has_fence=has_fence)
    notes = describe_possible_projects(cluster.view, prepare(taken_down, choice="ask"))
    assert any("may be outdated" in note for note in notes) == (has_fence is False)
