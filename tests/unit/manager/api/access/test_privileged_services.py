"""Settings outside the task template must not give a deploy user access to a privileged container."""

from typing import Any

import pytest

from common.errors import Forbidden
from common.model import Service, ServiceSpec
from manager.loops.updates.rollback import UpdateFailure, roll_back_service
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.stack_specs import stack_service_spec

BIND = {"Mounts": [{"Type": "bind", "Source": "/srv", "Target": "/x"}]}
JOB = {"Mode": {"ReplicatedJob": {}}, "Schedule": {"Cron": "0 3 1 1 *"}}
RUN = "/shoal/v1/cluster/services/shop_web/run"


def autoscale(path: str, maximum: int = 2) -> dict[str, Any]:
    return {"Autoscale": {"Min": 1, "Max": maximum, "URL": f"http://localhost:8000/{path}", "PerTask": 1}}


async def update(manager: Api, spec: dict[str, Any], headers: dict[str, str]) -> int:
    version = str((await manager.get("/services/shop_web"))["Version"]["Index"])
    return (await manager.call("POST", "/services/shop_web/update", spec, headers, version=version))[0]


@pytest.mark.parametrize("args", [["sh"], []])
async def test_only_admin_runs_privileged_job_with_arguments(
    manager: Api, alice: dict[str, str], args: list[str]
) -> None:
    await manager.post("/services/create", stack_service_spec(**BIND) | JOB)
    status, message = await manager.expect_error("POST", RUN, {"Args": args}, alice)
    assert status == 403
    assert "is not allowed to mount /srv from the host" in message
    assert "only an admin can override its arguments" in message
    assert (await manager.call("POST", RUN, {"Args": args}))[0] == 201
    assert (await manager.call("POST", RUN, {}, alice))[0] == 201


async def test_deploy_user_runs_unprivileged_job_with_arguments(manager: Api, alice: dict[str, str]) -> None:
    await manager.post("/services/create", stack_service_spec() | JOB, alice)
    assert (await manager.call("POST", RUN, {"Args": ["sh"]}, alice))[0] == 201


async def test_only_admin_sets_autoscale_url_of_privileged_service(manager: Api, alice: dict[str, str]) -> None:
    await manager.post("/services/create", stack_service_spec(**BIND) | autoscale("queue"))
    assert await update(manager, stack_service_spec(**BIND) | autoscale("private"), alice) == 403
    # The privileged tasks would receive the requests until the rollout replaces them.
    assert await update(manager, stack_service_spec() | autoscale("private"), alice) == 403
    assert await update(manager, stack_service_spec(**BIND) | autoscale("queue", maximum=3), alice) == 200
    assert await update(manager, stack_service_spec(**BIND), alice) == 200


async def test_deploy_user_sets_autoscale_url_of_unprivileged_service(manager: Api, alice: dict[str, str]) -> None:
    await manager.post("/services/create", stack_service_spec(), alice)
    assert await update(manager, stack_service_spec() | autoscale("queue"), alice) == 200


async def test_automatic_rollback_has_the_permissions_of_the_updates_author(
    manager: Api, alice: dict[str, str]
) -> None:
    def roll_back() -> ServiceSpec:
        (service,) = manager.store.view().all(Service)
        return roll_back_service(manager.store.view(), service, UpdateFailure("update rolled back")).service.spec

    await manager.post("/services/create", stack_service_spec(**BIND))
    assert await update(manager, stack_service_spec(), alice) == 200
    with pytest.raises(Forbidden, match="is not allowed to mount /srv from the host"):
        roll_back()
    assert await update(manager, stack_service_spec(Args=["new"]), alice) == 200
    assert roll_back().confined
    assert await update(manager, stack_service_spec(**BIND), {}) == 200
    assert await update(manager, stack_service_spec(), {}) == 200
    assert "/srv" in repr(roll_back())


async def test_empty_sections_do_not_count_as_a_change_of_a_privileged_service(
    manager: Api, alice: dict[str, str]
) -> None:
    await manager.post("/services/create", stack_service_spec(**BIND))
    assert await update(manager, stack_service_spec(**BIND, DNSConfig={}), alice) == 200
