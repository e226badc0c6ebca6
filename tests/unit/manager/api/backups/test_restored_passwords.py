"""A restore warns if its services use a stored password that is newer than the backup."""

from datetime import timedelta

import msgspec
import pytest

from common.model import Service
from common.model.stack import VariableTemplate
from common.model.volume_restore import RESTORE_FAILED, RESTORED, VolumeRestore
from manager.stacks.volumes.volume_restore import store_restore
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import Api

VALUES = {"DB_PASSWORD": "secret", "MAIL_PASSWORD": "unused", "LOG_LEVEL": "debug"}


@pytest.mark.parametrize(
    ("hours", "state", "warns"), [(-1, RESTORED, True), (1, RESTORED, False), (-1, RESTORE_FAILED, False)]
)
async def test_only_a_newer_password_of_the_volumes_services_is_named(
    manager: Api, hours: int, state: str, warns: bool
) -> None:
    await manager.call("POST", f"{STACKS}/shop/variables", {"Set": VALUES})
    used = {name: VALUES[name] for name in ("DB_PASSWORD", "LOG_LEVEL")}
    template = VariableTemplate(values={**used}, stored=used)
    request = deploy_request(project(db={})) | {"Templates": {"services.db": msgspec.to_builtins(template)}}
    await manager.post(f"{STACKS}/shop", request)

    view = manager.store.view()
    restore = VolumeRestore(
        id="r",
        volume="shop_data",
        node_id="one",
        snapshot="abc",
        state=state,
        taken_at=view.now + timedelta(hours=hours),
        services=[service.id for service in view.all(Service)],
    )
    await manager.store.commit([store_restore(view, restore)])
    warning = (await manager.get("/shoal/v1/cluster/restores/r")).get("Warning", "")
    assert ("the stored value of DB_PASSWORD. " in warning) == warns
