"""Tests the image with which a service returns to a host path, where the slots' pins name images too."""

import pytest

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import EPOCH, Deployment, PinnedImage, Service
from manager.stacks.deploys.footprints import with_removed_footprints
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.removal.teardown import plan_stack_removal
from manager.state.vault import Vault
from tests.simulation.cluster import Simulation

SERVER = {
    "image": "kong",
    "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}},
    "volumes": [{"type": "bind", "source": "/srv/data", "target": "/data"}],
}


class Shop(Simulation):
    def __init__(self) -> None:
        super().__init__()
        self.add_node("node0")

    def up(self, release: str, *keys: str, moved_tags: str = "keep official") -> dict[str, str]:
        """Deploy the services while their tag stands for `release`, and return the release of each."""
        deployment = Deployment(
            project={"services": dict.fromkeys(keys, SERVER)},
            images=dict.fromkeys(keys, PinnedImage(digest="sha256:" + release * 64)),
            resolved_tags=dict.fromkeys(keys, EPOCH),
            moved_tags=moved_tags,
        )
        planned = plan_deploy(self.view, prepare_deployment("shop", deployment), Vault(bytes(32)), ids=self.new_id)
        self.commit(*planned.changes)
        self.advance(90)

        specs = (service.spec for service in self.view.all(Service))
        return {spec.name.removeprefix("shop_"): spec.task_template.container_spec.image[-1] for spec in specs}

    def down(self) -> None:
        changes, _ = plan_stack_removal(self.view, "shop", ids=self.new_id)
        names = [service.spec.name for service in self.view.all(Service)]
        self.commit(*changes, *with_removed_footprints(self.view, "shop", [], names, forgets=False))
        self.advance(90)


@pytest.mark.parametrize("former", [["app"], ["pg"], ["app", "db"]])
def test_pin_of_a_removed_service_does_not_undo_an_upgrade(former: list[str]) -> None:
    shop = Shop()
    shop.up("1", *former)
    assert shop.up("2", "db") == {"db": "1"}
    assert shop.up("2", "db", moved_tags="follow") == {"db": "2"}

    shop.down()
    assert shop.up("3", "db") == {"db": "2"}
