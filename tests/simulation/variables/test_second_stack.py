"""Tests which second stacks can use the name of the first one's volume."""

import json

import pytest

from tests.simulation.variables.checkout import Checkout
from tests.simulation.variables.containers import docker_start, docker_stop, live_tasks

DATABASE = {"image": "postgres", "volumes": ["data:/data"]}
VOLUMES = {"data": {"name": "rows"}}


@pytest.mark.parametrize("is_held", [True, False])
def test_stopped_database_keeps_its_volume(laptop: Checkout, is_held: bool) -> None:
    laptop.write({"compose.yaml": f"services: {json.dumps({'db': DATABASE})}\nvolumes: {json.dumps(VOLUMES)}"})
    laptop.shoal("up --wait")
    (task,) = live_tasks(laptop)
    if is_held:
        docker_stop(laptop, task)
    else:
        laptop.shoal("compose stop")

    assert "already writes to volume rows" in laptop.shoal("up -d -p staging", code=15)
    docker_start(laptop, task)
    assert len(live_tasks(laptop)) == 1


def test_swarm_stacks_on_different_nodes_deploy_and_start_again(laptop: Checkout) -> None:
    nodes = dict(zip(("shop", "staging"), laptop.cluster.nodes, strict=False))
    for image in ("postgres:17", "postgres:18"):
        for stack, node in nodes.items():
            database = {**DATABASE, "image": image, "deploy": {"placement": {"constraints": [f"node.id=={node}"]}}}
            (laptop.directory / "stack.yaml").write_text(json.dumps({"services": {"db": database}, "volumes": VOLUMES}))
            laptop.shoal(f"stack deploy -c stack.yaml {stack}")
            laptop.cluster.wait(60)

    for action in ("stop", "start"):
        laptop.cluster.post(f"/shoal/v1/cluster/services/shop_db/{action}", None)
    laptop.cluster.wait(60)
    running = (task for task in laptop.cluster.get("/tasks") if task["Status"]["State"] == "running")
    assert sorted(task["NodeID"] for task in running) == sorted(nodes.values())
