"""Tests that the cluster keeps working after a clock that was ahead has been corrected."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from common.model import (
    EPOCH,
    ServiceMode,
    ServiceSpec,
    TaskState,
    TaskStatus,
    Token,
    User,
    UserSpec,
    WebCertificate,
    WebCertificateSpec,
)
from common.model.service import Replicated
from common.model.user import DASHBOARD
from manager.dispatcher.status import task_status_changes
from manager.loops.tasks.orphans import ORPHAN_TIMEOUT
from manager.state.access.user_credentials import SESSION_LIFETIME
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template

ERROR = timedelta(days=60)


@pytest.fixture
def cluster() -> Simulation:
    """Return a cluster whose clock is ahead, with a task that was created meanwhile."""
    cluster = Simulation()
    cluster.add_node("node0")
    cluster.now += ERROR
    cluster.create(
        "web", ServiceSpec(name="web", mode=ServiceMode(replicated=Replicated(replicas=1)), task_template=template())
    )
    cluster.advance(1)
    return cluster


@pytest.mark.parametrize("new_leader", [False, True])
def test_tasks_stay_in_the_order_of_their_creation(cluster: Simulation, new_leader: bool) -> None:
    cluster.report(cluster.running("web")[0], TaskState.FAILED)
    cluster.advance(30)
    cluster.now -= ERROR
    if new_leader:
        cluster.change_leader()
    cluster.report(cluster.running("web")[0], TaskState.FAILED)
    cluster.advance(30)

    first, second, third = sorted(cluster.tasks("web"), key=lambda task: task.id)
    assert first.created_at < second.created_at < third.created_at <= cluster.now
    assert cluster.running("web") == [third]


def test_timeout_starts_again_instead_of_waiting_for_the_wrong_date(cluster: Simulation) -> None:
    def has_task_on_node() -> bool:
        return any(task.status.state is TaskState.RUNNING for task in cluster.tasks("web"))

    cluster.set_node("node0", state="down")
    cluster.advance(1)
    cluster.now -= ERROR
    cluster.advance(ORPHAN_TIMEOUT.total_seconds() - 10)
    assert has_task_on_node()
    cluster.advance(20)
    assert not has_task_on_node()


def test_acme_backoff_and_login_sessions_do_not_keep_the_error(cluster: Simulation) -> None:
    later = cluster.now + timedelta(hours=1)
    session = Token(digest=b"s", kind=DASHBOARD, expires_at=later)
    cluster.commit(
        PutObject(WebCertificate(id="c", spec=WebCertificateSpec(name="example.com"), retry_at=later)),
        PutObject(User(id="u", spec=UserSpec(name="u"), tokens=[session])),
    )
    cluster.settle()
    assert cluster.view.get(WebCertificate, "c").retry_at == later

    cluster.now -= ERROR
    cluster.settle()
    assert cluster.view.get(WebCertificate, "c").retry_at == EPOCH
    assert cluster.view.get(User, "u").tokens[0].expires_at <= cluster.now + SESSION_LIFETIME


def test_status_from_a_node_that_is_ahead_keeps_its_uptime(cluster: Simulation) -> None:
    (task,) = cluster.running("web")
    uptime = timedelta(minutes=5)
    status = TaskStatus(state=TaskState.FAILED, timestamp=cluster.now + ERROR, up_since=cluster.now + ERROR - uptime)
    (change,) = task_status_changes(cluster.view, {task.id: (task.node_id, status)})
    assert change.object.status == replace(status, timestamp=cluster.now, up_since=cluster.now - uptime)
