"""Tests on the simulated cluster how one-off commands are placed, isolated from their service and cleaned up."""

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.errors import InvalidArgument
from common.model import Deployment, Network, Service, Stack, TaskState
from common.model.stop_reason import StopReason
from common.protocol.checkup import WARNING
from manager.findings.finder import Finder
from manager.findings.finding import Finding
from manager.loops.services.one_offs import ATTACHED_RETENTION, DETACHED_RETENTION, SCHEDULING_TIMEOUT
from manager.stacks.deploys.planner import PlannedDeploy, plan_deploy, plan_one_off
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.services.one_off import OneOffOptions
from manager.stacks.services.rerun import start_service
from manager.state.services.abandoned_jobs import ABANDONED_RETENTION
from manager.state.vault import Vault
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation

VAULT = Vault(bytes(32))
WEB = {"image": "busybox", "volumes": ["data:/data"], "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}}}
PROJECT = {"services": {"web": WEB}, "volumes": {"data": {}}}


def deploy(cluster: Simulation) -> None:
    cluster.commit(*plan_deploy(cluster.view, prepare_deployment("shop", Deployment(project=PROJECT)), VAULT).changes)
    cluster.advance(120)


def run_one_off(cluster: Simulation, *, detach: bool = False, key: str = "web") -> Service:
    prepared = prepare_deployment("shop", Deployment(project=PROJECT, only=[key]))
    cluster.commit(*plan_one_off(cluster.view, prepared, VAULT, OneOffOptions("a", detach)).changes)
    cluster.settle()
    return cluster.view.find(Service, "name", "shop_web-run-a")[0]


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    for name in ("one", "two", "three"):
        simulation.add_node(name)
    deploy(simulation)
    return simulation


def test_one_off_runs_next_to_the_data_without_the_names_of_its_service(cluster: Simulation) -> None:
    (web,), stacks = cluster.view.all(Service), [*cluster.view.all(Stack)]
    job = run_one_off(cluster)
    assert cluster.tasks(job.id)[0].node_id == cluster.running(web.id)[0].node_id
    assert [network.aliases for network in job.spec.task_template.networks] == [[]]
    assert (cluster.service(web.id), [*cluster.view.all(Stack)]) == (web, stacks)


def test_one_off_warns_that_it_keeps_a_network_with_other_settings(cluster: Simulation) -> None:
    def plan_command(network: dict) -> PlannedDeploy:
        deployment = Deployment(project={**PROJECT, "networks": {"default": network}}, only=["web"])
        return plan_one_off(cluster.view, prepare_deployment("shop", deployment), VAULT, OneOffOptions("a", False))

    assert plan_command({}).plan.notes == []

    planned = plan_command({"internal": True})
    [note] = planned.plan.notes
    assert note.startswith("network shop_default differs from your file (Internal false → true)")
    assert not any(isinstance(change.object, Network) for change in planned.changes)


def list_findings(cluster: Simulation, job: Service) -> list[Finding]:
    return Finder(cluster.view, None, VAULT.unseal_secret, uses_raft=True).check_subject(cluster.service(job.id))


@pytest.mark.parametrize("detach", [False, True])
def test_failed_one_off_is_only_a_warning_never_reruns_and_is_removed(cluster: Simulation, detach: bool) -> None:
    job = run_one_off(cluster, detach=detach)
    abandon(cluster, job)
    assert not start_service(cluster.view, cluster.service(job.id), cluster.new_id)
    cluster.advance((DETACHED_RETENTION if detach else ABANDONED_RETENTION).total_seconds() - 1)
    assert len(cluster.tasks(job.id)) == 1

    [finding] = list_findings(cluster, job)
    assert finding.level == WARNING
    assert finding.text.startswith("one-off command shop_web-run-a has failed")
    assert "`shoal service logs shop_web-run-a`" in finding.remedy

    cluster.advance(2)
    assert cluster.view.get(Service, job.id) is None


def abandon(cluster: Simulation, job: Service, state: TaskState = TaskState.FAILED) -> None:
    """End the command without removing its job."""
    cluster.report(cluster.tasks(job.id)[0], state)
    cluster.settle()


def test_one_off_that_completes_without_its_client_keeps_its_logs_for_a_day(cluster: Simulation) -> None:
    job = run_one_off(cluster)
    abandon(cluster, job, TaskState.COMPLETE)
    cluster.advance(ABANDONED_RETENTION.total_seconds() - 1)
    assert list_findings(cluster, job) == []

    cluster.advance(2)
    assert cluster.view.get(Service, job.id) is None


def test_one_off_whose_client_never_connected_is_removed_soon(cluster: Simulation) -> None:
    job = run_one_off(cluster)
    task = cluster.tasks(job.id)[0]
    status = replace(task.status, state=TaskState.FAILED, stop_reason=StopReason.START_FAILED)
    cluster.commit(PutObject(replace(task, status=status)))
    cluster.advance(ATTACHED_RETENTION.total_seconds() + 1)
    assert cluster.view.get(Service, job.id) is None


def test_one_off_that_lost_its_client_releases_its_ports(cluster: Simulation) -> None:
    project = {**PROJECT, "services": {"web": {**WEB, "ports": ["8080:80"]}}}
    prepared = prepare_deployment("shop", Deployment(project=project, only=["web"]))
    cluster.commit(*plan_one_off(cluster.view, prepared, VAULT, OneOffOptions("a")).changes)
    cluster.settle()
    abandon(cluster, cluster.view.find(Service, "name", "shop_web-run-a")[0])

    cluster.commit(*plan_deploy(cluster.view, prepare_deployment("shop", Deployment(project=project)), VAULT).changes)
    cluster.advance(120)
    ports = {
        each.spec.name: [port.published_port for port in each.endpoint.ports] for each in cluster.view.all(Service)
    }
    assert ports == {"shop_web": [8080], "shop_web-run-a": []}


def test_one_off_that_is_never_scheduled_is_removed(cluster: Simulation) -> None:
    for name in ("one", "two", "three"):
        cluster.set_node(name, availability="pause")
    job = run_one_off(cluster)
    cluster.advance(SCHEDULING_TIMEOUT.total_seconds() + 1)
    assert cluster.view.get(Service, job.id) is None


def test_unknown_service_is_rejected(cluster: Simulation) -> None:
    with pytest.raises(InvalidArgument, match="exactly one service"):
        run_one_off(cluster, key="db")
