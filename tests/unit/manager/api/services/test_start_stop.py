"""Tests the endpoint that starts several services in one transaction."""

import pytest

from tests.unit.manager.api.api import Api

STACK = "/shoal/v1/cluster/stacks/shop"


@pytest.mark.parametrize("run_skipped", [False, True])
async def test_migration_that_a_rollback_skipped_starts_only_on_request(manager: Api, run_skipped: bool) -> None:
    for image in ("app:1", "app:2"):
        base = {"image": image, "deploy": {"labels": {"shoal.as-project": "true"}}}
        web = {**base, "depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
        await manager.post(STACK, {"Project": {"services": {"migrate": {**base, "restart": "no"}, "web": web}}})
    await manager.post(f"{STACK}/rollback", None, to="1")

    body = {"Services": ["shop_web", "shop_migrate"], "RunSkipped": run_skipped}
    response = await manager.post("/shoal/v1/cluster/services/start", body)
    migration = await manager.get("/services/shop_migrate")
    assert response["Skipped"] == ([] if run_skipped else [migration["ID"]])
    assert migration.get("Stopped", False) is not run_skipped
