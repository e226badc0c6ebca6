"""The number of volumes that one service mounts is limited."""

from typing import Any

import pytest

from common import limits
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.test_deploy_role import stack_service_spec


def spec_with_volumes(count: int) -> dict[str, Any]:
    return stack_service_spec(
        Mounts=[{"Type": "volume", "Source": f"v{number}", "Target": f"/v{number}"} for number in range(count)]
    )


async def test_service_with_too_many_volumes_is_rejected(manager: Api) -> None:
    status, message = await manager.expect_error("POST", "/services/create", spec_with_volumes(251))
    assert status == 400
    assert message.startswith("service shop_web mounts 251 volumes, but the limit is 250")


async def test_service_over_the_limit_can_be_updated_but_not_grow(
    manager: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    await manager.post("/services/create", spec_with_volumes(3))
    monkeypatch.setattr(limits, "_current", limits.Limits(volumes=2))
    for count, expected in ((4, 400), (3, 200)):
        version = str((await manager.get("/services/shop_web"))["Version"]["Index"])
        status, _ = await manager.call("POST", "/services/shop_web/update", spec_with_volumes(count), version=version)
        assert status == expected
