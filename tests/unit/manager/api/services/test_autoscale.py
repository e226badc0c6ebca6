"""Tests the autoscaling API: rule validation and ownership of the replica count."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Service
from common.model.service import ScalingStatus
from manager.store.base import PutObject
from manager.validation.admission import admit_replica_count
from tests.harness.api_requests import create_and_settle, current_service_version, make_service_spec
from tests.unit.manager.api.api import Api

RULE = {"Min": 2, "Max": 10, "CPU": 70}


def autoscaled_fields(replicas: int = 1, **fields: Any) -> dict[str, Any]:
    return {"Mode": {"Replicated": {"Replicas": replicas}}, "Autoscale": RULE, **fields}


async def replica_count(manager: Api, id: str) -> int:
    count: int = (await manager.get(f"/services/{id}"))["Spec"]["Mode"]["Replicated"]["Replicas"]
    return count


async def simulate_autoscale(manager: Api, id: str, tasks: int) -> None:
    """Change the replica count as the autoscaler does."""
    service = manager.store.view().get(Service, id)
    assert service is not None
    scaled = admit_replica_count(service, tasks)
    await manager.store.commit(
        [PutObject(replace(scaled, scaling=ScalingStatus(previous_replicas=2, reason="CPU at 140%, target 70%")))]
    )


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"Autoscale": {**RULE, "Max": 1}}, "min=2, max=1: max must be at least 1"),
        ({"Autoscale": {**RULE, "Min": 0}}, "scaling to zero requires a metric url or a web route"),
        (
            {"Autoscale": {"Min": 0}, "Web": [{"Host": "a.example.com", "Port": 443, "Tls": "passthrough"}]},
            "cannot wake a service that is scaled to zero",
        ),
        ({"Autoscale": {"Max": 3, "CPU": 5, "Metric": "jobs"}}, "metric and per_task require a url"),
        ({"Autoscale": {"Max": 3, "URL": "http://queue/n"}}, "url requires a positive target value per task"),
        ({"Autoscale": {"Max": 3, "URL": "ftp://queue/n", "PerTask": 1}}, "is not a valid url"),
        ({"Autoscale": {"Max": 3, "URL": "http://queue:x/n", "PerTask": 1}}, "Port could not be cast"),
        ({"Autoscale": {"Max": 3, "URL": "http://queue/n", "PerTask": 1}}, "attach it to one that queue is on"),
        ({"Autoscale": {"Max": 3, "URL": "http://localhost/", "PerTask": 1, "Metric": "a b"}}, "invalid metric 'a b'"),
        (
            {"Autoscale": {"Min": 0, "Max": 3, "URL": "http://localhost/", "PerTask": 1}},
            "a localhost url requires at least one running task",
        ),
        ({"Autoscale": {"Max": 3}}, "specify a utilization target"),
        ({"Autoscale": {"Max": 3, "CPU": 10001}}, "target 10001% exceeds the maximum of 10000%"),
        ({"Autoscale": {"Max": 3, "Memory": 80}}, "memory=80% requires a memory reservation or limit"),
        ({"Mode": {"Global": {}}}, "only replicated services"),
    ],
)
async def test_invalid_rules_are_rejected(manager: Api, change: dict[str, Any], expected: str) -> None:
    status, message = await manager.expect_error(
        "POST", "/services/create", make_service_spec(**{**autoscaled_fields(), **change})
    )
    assert status == 400
    assert expected in message


async def test_initial_replica_count_is_clamped_to_the_rule(manager: Api) -> None:
    for name, requested, expected in (("a", 1, 2), ("b", 5, 5), ("c", 50, 10)):
        response = await manager.post("/services/create", make_service_spec(name, **autoscaled_fields(requested)))
        assert await replica_count(manager, response["ID"]) == expected


async def test_manual_scaling_is_rejected_and_stale_counts_are_ignored(manager: Api) -> None:
    id = await create_and_settle(manager, **autoscaled_fields())
    version = await current_service_version(manager, id)
    await simulate_autoscale(manager, id, 4)
    await manager.post(
        f"/services/{id}/update", make_service_spec(**autoscaled_fields(2, Labels={"a": "b"})), version=version
    )
    assert await replica_count(manager, id) == 4
    version = await current_service_version(manager, id)
    status, message = await manager.expect_error(
        "POST", f"/services/{id}/update", make_service_spec(**autoscaled_fields(7)), version=version
    )
    assert (status, "is autoscaled between 2 and 10 tasks" in message) == (409, True)
    await manager.post(f"/services/{id}/update", {}, version=version, rollback="previous")
    assert await replica_count(manager, id) == 4


async def test_docker_client_update_preserves_the_rule(manager: Api) -> None:
    id = await create_and_settle(manager, **autoscaled_fields())
    spec = {name: value for name, value in make_service_spec(**autoscaled_fields(2)).items() if name != "Autoscale"}
    await manager.post(f"/services/{id}/update", spec, version=await current_service_version(manager, id))
    assert (await manager.get(f"/services/{id}"))["Spec"]["Autoscale"] == RULE
