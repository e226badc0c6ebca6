"""Sets up a preview group next to a production stack, and reads the override file from a rejected deploy."""

from typing import Any

from msgspec.structs import replace

from common.auth.caller import DEPLOY, Caller
from common.model import Cluster, Service
from common.previews import PREVIEW_GROUPS_PATH
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS, deploy_stack, shop_request
from tests.unit.manager.api.api import Api

PREVIEW = "shop-pr-42"
PREVIEW_PATH = f"{STACKS}/{PREVIEW}"
HOST = "42.preview.internal"
TOKEN = Caller("ci", DEPLOY, ("shop-pr",), preview_groups=("shop-pr",))


async def set_up_shop(manager: Api) -> None:
    """Create the group, and production with the network shop_front, the secret shop_key and the config shop_conf."""
    (cluster,) = manager.store.view().all(Cluster)
    await manager.store.commit([PutObject(replace(cluster, web=replace(cluster.web, traefik=True)))])
    await deploy_stack(
        manager, shop_request(labels={"traefik.http.middlewares.office.ipallowlist.sourcerange": "10.0.0.0/8"})
    )
    await change_group(manager, Domain="preview.internal")


async def change_group(manager: Api, **fields: Any) -> None:
    await manager.post(f"{PREVIEW_GROUPS_PATH}/shop-pr", fields)


def find_service(manager: Api, name: str = f"{PREVIEW}_web") -> Service:
    (service,) = manager.store.view().find(Service, "name", name)
    return service


def extract_override(message: str) -> str:
    return message.partition("compose.preview.yaml:\n\n")[2].partition("\n\n")[0]
