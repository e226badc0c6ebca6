"""Tests that a `shoal up` that renames a service, and fails, leaves the removed service's version serving."""

import pytest
from msgspec.structs import replace

from common.api.parse import encode_base64_json_header
from common.model import Deployment, Node, Service, Task, TaskState
from common.model.slot_pin import AnonymousVolume
from manager.stacks.deploys.no_start import without_starting_services
from manager.state.images.pull_credentials import credentials_seal_id
from manager.state.services.health import assess_health
from manager.store.base import PutObject
from tests.harness.deploy_user import as_deploy_user
from tests.simulation.test_bad_releases import (
    PORT,
    RELEASES,
    ROUTE,
    SHAPES,
    VOLUME,
    Definition,
    Site,
    define_service,
    start_site,
)
from tests.simulation.test_stacks import VAULT, plan


def deploy_app(site: Site, image: str, shape: Definition, seconds: float = 10) -> None:
    site.deploy_services({"app": define_service(image, shape)}, seconds)


@pytest.mark.parametrize("shape", ["route", "port-volume", "host-port"])
@pytest.mark.parametrize("name", RELEASES)
def test_last_good_version_serves_after_a_failed_rename(name: str, shape: str) -> None:
    site = start_site(SHAPES[shape])
    deploy_app(site, name, SHAPES[shape], 0.25)
    site.change_leader()
    site.run(35)
    site.finish_update("app")

    assert (site.serving("app"), site.update_state("app")) == (["good"], "rollback_completed")
    assert RELEASES[name].error in site.named("app").update_status.message
    assert site.outcomes() == ["succeeded", "failed"]


@pytest.mark.parametrize("shape", [ROUTE, VOLUME, {"volumes": ["/srv/data:/data"]}])
@pytest.mark.parametrize(("key", "image"), [("app", "better"), ("web", "good"), ("site.test", "better")])
def test_corrected_file_succeeds_after_repeated_failures(shape: Definition, key: str, image: str) -> None:
    site = start_site(shape)
    for _ in range(2):
        deploy_app(site, "import-error", shape)
        assert site.serving("app") == ["good"]

    site.deploy_services({key: define_service(image, shape)}, 6)
    (service,) = site.view.all(Service)
    assert [site.image(task) for task in site.running(service.id)] == [image]
    assert (service.fallback, site.outcomes()[-1]) == (None, "succeeded")


def test_restored_version_keeps_its_secret_and_network_and_resolves_under_both_names() -> None:
    site = Site()
    web = define_service("good", PORT | {"secrets": ["key"], "networks": ["default", "back"]})
    site.deploy_services({"web": web}, 6, secrets={"key": {}}, networks={"back": {}})
    deploy_app(site, "crash-after-listening", PORT)

    template = site.named("app").spec.task_template
    assert site.serving("app") == ["good"]
    assert [secret.secret_name for secret in template.container_spec.secrets] == ["shop_key"]
    assert sorted(network.aliases for network in template.networks) == [["web"], ["web", "app"]]


def test_restored_version_keeps_its_registry_credentials() -> None:
    site = Site()
    header = encode_base64_json_header({"username": "ci", "password": "secret", "serveraddress": "docker.io"})
    project = {"services": {"web": define_service("good", PORT)}}
    site.commit(*plan(site, Deployment(project=project, credentials={"web": header})).changes)
    site.run(6)
    deploy_app(site, "import-error", PORT)

    app = site.named("app")
    assert VAULT.unseal(credentials_seal_id(app.id), app.credentials).decode() == header


def test_version_that_has_not_proved_itself_is_skipped() -> None:
    site = start_site(PORT)
    site.deploy("never-healthy", PORT, 1)
    site.deploy_services({"front": define_service("never-healthy", PORT)}, 1)
    deploy_app(site, "import-error", PORT)
    assert site.serving("app") == ["good"]


def test_other_services_keep_their_new_version_or_stay_removed() -> None:
    site = Site()
    before = {"web": PORT, "db": VOLUME, "worker": {}}
    site.deploy_services({key: define_service("good", shape) for key, shape in before.items()}, 6)
    site.deploy_services({"app": define_service("import-error", PORT), "db": define_service("better", VOLUME)}, 10)
    assert [site.serving(key) for key in ("app", "db", "worker")] == [["good"], ["better"], []]


@pytest.mark.parametrize(("migration", "serving"), [("import-error", "good"), ("daemonizes", "better")])
def test_renamed_service_is_rolled_back_if_its_migration_fails(migration: str, serving: str) -> None:
    site = start_site(PORT)
    app = define_service("better", PORT | {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}})
    site.deploy_services({"app": app, "migrate": define_service(migration, {})}, 10)
    assert site.serving("app") == [serving]
    assert len(site.tasks(site.named("migrate").id)) == 1


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param({"web": PORT}, {"app": {"ports": ["9090:80"]}}, id="unrelated"),
        pytest.param({"web": VOLUME}, {"app": {"volumes": ["data:/backup"]}}, id="other-mount-path"),
        pytest.param({"web": VOLUME, "db": VOLUME}, {"app": VOLUME, "db": VOLUME}, id="shared-volume"),
        pytest.param({"web": PORT | VOLUME}, {"app": PORT, "db": VOLUME}, id="split"),
        pytest.param({"web": PORT, "db": VOLUME}, {"app": PORT | VOLUME}, id="merged"),
    ],
)
def test_removed_service_without_a_single_successor_stays_removed(
    before: dict[str, Definition], after: dict[str, Definition]
) -> None:
    site = Site()
    site.deploy_services({key: define_service("good", shape) for key, shape in before.items()}, 6)
    services = {key: define_service("better", shape) for key, shape in after.items()}
    site.deploy_services(services | {"app": define_service("import-error", after["app"])}, 10)
    assert (site.serving("web"), site.serving("app"), site.update_state("app")) == ([], [], "")


@pytest.mark.parametrize(
    ("deploy", "serving"),
    [
        ({"update_config": {"parallelism": 1}}, ["good"]),
        ({"update_config": {"failure_action": "pause"}}, []),
        ({"update_config": {"failure_action": "rollback"}}, ["good"]),
        ({"mode": "global"}, []),
    ],
)
def test_rollback_depends_on_the_new_services_settings(deploy: Definition, serving: list[str]) -> None:
    site = start_site(PORT)
    site.deploy_services({"app": define_service("import-error", PORT, **deploy)}, 10)
    assert site.serving("app") == serving


def test_stack_without_compose_semantics_is_not_rolled_back() -> None:
    site = start_site(PORT, labels={})
    site.deploy_services({"app": define_service("import-error", PORT, labels={})}, 10)
    assert (site.serving("app"), site.update_state("app")) == ([], "")


def test_rename_that_starts_nothing_stays_stopped() -> None:
    site = start_site(PORT)
    planned = plan(site, Deployment(project={"services": {"app": define_service("better", PORT)}}))
    site.commit(*without_starting_services(site.view, planned).changes)
    site.run(35)
    assert (site.serving("app"), site.named("app").stopped) == ([], True)


def test_version_that_never_worked_is_not_restored() -> None:
    site = Site()
    site.deploy("import-error", PORT, 6)
    deploy_app(site, "start-error", PORT)
    assert site.named("app").previous_spec is None


def test_version_is_not_restored_without_the_data_of_its_anonymous_volume() -> None:
    site = start_site(PORT, nodes=1)
    (node,) = site.view.all(Node)
    volume = AnonymousVolume(service_id=site.named().id, service_name="shop_web", slot=1, path="/db", has_data=True)
    site.commit(PutObject(replace(node, description=replace(node.description, anonymous_volumes=[volume]))))
    deploy_app(site, "import-error", PORT)
    assert site.serving("app") == []


def test_rename_waits_for_the_removed_task_to_release_its_port(monkeypatch: pytest.MonkeyPatch) -> None:
    shape = SHAPES["host-port"] | {"stop_grace_period": "1m"}
    site = start_site(shape, nodes=1)
    (old,) = site.serving_tasks()
    step = site.step
    with monkeypatch.context() as patch:
        patch.setattr(site, "step", lambda task: task.id != old.id and step(task))
        deploy_app(site, "better", shape, 55)
        assert site.view.get(Task, old.id).status.state is TaskState.RUNNING
    site.run(6)
    assert (site.serving("app"), site.update_state("app")) == (["better"], "completed")


@pytest.mark.parametrize(("settings", "serving"), [({}, ["good"]), ({"cap_add": ["SYS_ADMIN"]}, [])])
def test_rollback_has_the_permissions_of_the_deploy_user(settings: Definition, serving: list[str]) -> None:
    site = start_site(VOLUME | settings)
    with as_deploy_user():
        deploy_app(site, "import-error", VOLUME, 0)
    site.run(10)

    app = site.named("app")
    assert (site.serving("app"), app.spec.confined) == (serving, True)
    assert serving or "cannot roll back" in assess_health(site.view, app).reason
