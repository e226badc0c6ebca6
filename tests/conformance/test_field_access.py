"""Submits every field of a service, route and volume through every entry point, as an admin and as a deploy user.

The cases are generated (field_cases.py). Each is valid for the admin, so a rejection of the deploy user is due to the policy.
"""

import pytest

from common.model.policy import Setter
from tests.harness.api_requests import forwarded_headers
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.conftest import manager
from tests.unit.manager.api.entry_points import (
    ALICE,
    PRIVILEGED,
    SERVICE_PATH,
    UPDATES,
    VERA,
    check_entry_points,
    cluster_objects,
    create,
    follow_repository,
    post,
    update,
    viewer_responses,
)
from tests.unit.manager.api.field_cases import (
    FIELD_CASES,
    SECRET,
    FieldCase,
    merge,
)

__all__ = ["cluster_objects", "manager"]

# Jobs cannot have static addresses.
JOB_CASES = [c for c in FIELD_CASES if c.path[0].name == "task_template" and not c.name.endswith("_address")]
for_each_field = pytest.mark.parametrize("case", FIELD_CASES, ids=lambda case: case.name)


def needs_admin(case: FieldCase) -> bool:
    """Return whether the field is admin-only, belongs to a kind of mount that is, or needs a grant."""
    restricted = ("bind_options", "driver_config", "hostnames_from")
    return any(f.policy.setter is Setter.ADMIN or f.name in restricted for f in case.path)


@for_each_field
async def test_deploy_user_sets_field_unless_it_is_admin_only(manager: Api, case: FieldCase) -> None:
    await check_entry_points(manager, (create, *UPDATES), case.before, case.after, allowed=not needs_admin(case))


@pytest.mark.parametrize("case", [c for c in FIELD_CASES if c.before != c.after], ids=lambda c: c.name)
async def test_privileged_service_accepts_only_changes_without_effect(manager: Api, case: FieldCase) -> None:
    before, after = merge(PRIVILEGED, case.before), merge(PRIVILEGED, case.after)
    in_template = case.path[0].name == "task_template"
    allowed = not in_template and not any(field.policy.effect for field in case.path)
    await check_entry_points(manager, (update,) if in_template else UPDATES, before, after, allowed=allowed)


@pytest.mark.parametrize("case", JOB_CASES, ids=lambda c: c.name)
async def test_job_arguments_need_admin_if_field_is_admin_only(manager: Api, case: FieldCase) -> None:
    await manager.post("/services/create", merge(case.after, {"Mode": {"ReplicatedJob": {}}}))
    status, body = await post(manager, ALICE, f"{SERVICE_PATH}/run", {"Args": ["sh"]})
    assert status == (403 if needs_admin(case) else 201), body


@for_each_field
async def test_viewer_sees_field_unless_it_is_masked(manager: Api, case: FieldCase) -> None:
    await manager.post("/services/create", case.after)
    stored = await manager.get("/services/shop_web")
    if case.path[-1].policy.mask:
        assert SECRET in str(stored)
        await manager.settle()
        assert not [text for text in await viewer_responses(manager) if SECRET in text]
    else:
        assert await manager.call("GET", "/services/shop_web", headers=forwarded_headers(VERA)) == (200, stored)


@for_each_field
async def test_only_admin_deploys_field_from_a_repository(manager: Api, case: FieldCase) -> None:
    await check_entry_points(manager, (follow_repository,), case.before, case.after, allowed=False)
