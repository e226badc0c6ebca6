"""Tests that `docker stop` holds a container of a `shoal up` service, and what ends the hold."""

import pytest

from cli.api.errors import ApiError
from common.model import Task, TaskState, VolumePlacement
from common.protocol import volume_locations
from manager.state.tasks.specs import task_spec
from tests.simulation.sequences.world import NODES
from tests.simulation.shutdowns import edit_node
from tests.simulation.variables.checkout import Checkout
from tests.simulation.variables.containers import docker_start, docker_stop, live_tasks, read_status


def define(replicas: int = 1, image: str = "app", web: str = "app", placement: str = "{}") -> dict[str, str]:
    deploy = f"{{replicas: {replicas}, placement: {placement}}}"
    volumes = "[data:/data]" if replicas == 1 else "[]"
    text = f"""
services:
  db: {{image: {image}, restart: always, volumes: {volumes}, deploy: {deploy}}}
  web: {{image: {web}, restart: always}}
volumes: {{data: {{}}}}
"""
    return {"compose.yaml": text}


def deploy(laptop: Checkout, replicas: int = 1) -> list[Task]:
    laptop.write(define(replicas))
    laptop.shoal("up --wait")
    return live_tasks(laptop)


@pytest.mark.parametrize("state", [TaskState.COMPLETE, TaskState.FAILED])
def test_hold_survives_a_leader_change_and_is_reported(laptop: Checkout, state: TaskState) -> None:
    docker_stop(laptop, *deploy(laptop), state=state)
    laptop.cluster.kill_leader()
    laptop.cluster.wait(600)

    assert live_tasks(laptop) == []
    status = read_status(laptop)
    assert "a user has stopped container shop_db.1" in status
    assert "shoal start shop_db" in status


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("command", ["compose start db", "compose restart db", "start", "up --wait"])
def test_command_ends_the_hold(laptop: Checkout, command: str, replicas: int) -> None:
    docker_stop(laptop, deploy(laptop, replicas)[0])
    laptop.shoal(command)
    laptop.cluster.wait(10)

    assert len(live_tasks(laptop)) == replicas
    assert "a user has stopped" not in read_status(laptop)


def test_docker_start_ends_only_its_own_hold_on_the_same_node(laptop: Checkout) -> None:
    tasks = deploy(laptop, 3)
    docker_stop(laptop, *tasks)
    for count, task in enumerate(reversed(tasks), 1):
        docker_start(laptop, task)
        assert [(each.slot, each.node_id) for each in live_tasks(laptop)] == [
            (each.slot, each.node_id) for each in tasks[-count:]
        ]


def test_worker_ends_a_hold_but_starts_no_stopped_service(laptop: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("manager.api.services.task_start.is_manager_request", lambda request, view: False)
    (held,) = deploy(laptop)
    docker_stop(laptop, held)
    docker_start(laptop, held)
    (task,) = live_tasks(laptop)

    laptop.shoal("compose stop db")
    with pytest.raises(ApiError, match="run `shoal start shop_db` on a manager"):
        docker_start(laptop, task)


def test_held_replica_is_reported(laptop: Checkout) -> None:
    docker_stop(laptop, deploy(laptop, 2)[1])
    output = read_status(laptop)
    assert "a user has stopped container shop_db.2" in output
    assert "shoal start shop_db" in output


def test_replica_with_an_earlier_placement_is_held(laptop: Checkout) -> None:
    tasks = deploy(laptop, 2)
    laptop.write(define(2, placement="{constraints: [node.hostname!=none]}"))
    laptop.shoal("up --wait")
    docker_stop(laptop, tasks[0])
    assert [task.id for task in live_tasks(laptop)] == [tasks[1].id]


@pytest.mark.parametrize("replicas", [1, 2])
def test_commit_ends_the_hold_only_if_it_changes_the_service(laptop: Checkout, replicas: int) -> None:
    def push(**images: str) -> None:
        laptop.cluster.push("shop", define(replicas, **images))
        laptop.shoal("stack sync shop")
        laptop.cluster.wait(60)

    laptop.shoal(f"stack follow -p shop {laptop.cluster.push('shop', define(replicas))}")
    push()
    docker_stop(laptop, live_tasks(laptop)[0])

    push(web="app:2")
    assert laptop.container()["Image"].startswith("app:2")
    assert len(live_tasks(laptop)) == replicas - 1

    push(web="app:2", image="app:2")
    assert len(live_tasks(laptop)) == replicas


def test_deploy_of_another_service_keeps_the_hold(laptop: Checkout) -> None:
    docker_stop(laptop, *deploy(laptop))
    laptop.write(define(web="app:2"))
    laptop.shoal("up --wait web")
    assert live_tasks(laptop) == []


@pytest.mark.parametrize("replicas", [1, 2])
def test_hold_during_an_update_causes_no_rollback(laptop: Checkout, replicas: int) -> None:
    old = {task.id for task in deploy(laptop, replicas)}
    laptop.shoal("service update --detach --image app:2 shop_db")

    def find_new() -> list[Task]:
        return [task for task in live_tasks(laptop) if task.id not in old and task.status.state is TaskState.RUNNING]

    laptop.cluster.world.run(60, lambda: bool(find_new()))
    task = find_new()[0]
    docker_stop(laptop, task)
    laptop.cluster.wait(600)
    assert laptop.container("db")["Image"].startswith("app:2")

    docker_start(laptop, task)
    laptop.cluster.wait(120)
    assert laptop.service("db")["UpdateStatus"]["State"] == "completed"
    assert len(find_new()) == replicas


def test_volume_of_a_held_container_stays_on_a_paused_node(laptop: Checkout) -> None:
    (task,) = deploy(laptop)
    world = laptop.cluster.world
    edit_node(world, task.node_id, "spec", availability="pause")
    docker_stop(laptop, task)

    (placement,) = world.view.all(VolumePlacement)
    assert (placement.primary, placement.move_target) == (task.node_id, "")


def test_container_of_a_swarm_service_does_not_start(laptop: Checkout) -> None:
    laptop.shoal("service create --detach --name shop_plain app")
    laptop.cluster.wait(10)
    with pytest.raises(ApiError, match="its task has finished"):
        docker_start(laptop, live_tasks(laptop, "plain")[0])


def test_stack_volume_is_remote_for_all_nodes_but_its_primary(laptop: Checkout) -> None:
    (task,) = deploy(laptop)
    for node in NODES:
        remote = laptop.cluster.post(volume_locations.PATH, {"node_id": node, "volumes": ["shop_data", "own"]})
        assert [each["name"] for each in remote] == ([] if node == task.node_id else ["shop_data"])


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize(
    "command",
    [
        "service update --label-add a=b shop_db",
        "service update --constraint-add node.hostname!=none shop_db",
        "service rollback shop_db",
    ],
)
def test_update_that_replaces_no_task_keeps_the_hold(laptop: Checkout, command: str, replicas: int) -> None:
    held, *others = deploy(laptop, replicas)
    laptop.shoal("service update --label-add earlier=change shop_db")
    docker_stop(laptop, held)
    laptop.shoal(command)
    laptop.cluster.wait(60)
    assert [task.id for task in live_tasks(laptop)] == [task.id for task in others]

    docker_start(laptop, held)
    assert len(live_tasks(laptop)) == replicas


def test_scaling_up_starts_only_the_added_replica(laptop: Checkout) -> None:
    docker_stop(laptop, *deploy(laptop, 2))
    laptop.shoal("service scale shop_db=3")
    laptop.cluster.wait(60)
    assert [task.slot for task in live_tasks(laptop)] == [3]


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("user", ["db", "label", "web"])
def test_env_apply_keeps_the_hold(laptop: Checkout, user: str, replicas: int) -> None:
    values = {key: "${VALUE}" if key == user else "fixed" for key in ("db", "label", "web")}
    text = """
services:
  db: {image: app, restart: always, environment: ["A=%(db)s"], deploy: {replicas: %(count)d, labels: ["a=%(label)s"]}}
  web: {image: app, restart: always, environment: ["A=%(web)s"]}
"""
    laptop.write({"compose.yaml": text % {**values, "count": replicas}})
    laptop.shoal("env set VALUE=old")
    laptop.shoal("up --wait")
    held = live_tasks(laptop)[0]
    docker_stop(laptop, held)

    laptop.shoal("env set --apply VALUE=new")
    laptop.cluster.wait(120)
    assert len(live_tasks(laptop)) == replicas - 1
    assert "failed" not in read_status(laptop)
    assert "a user has stopped container shop_db.1" in read_status(laptop)

    docker_start(laptop, held)
    assert len(live_tasks(laptop)) == replicas
    environments = {task_spec(laptop.cluster.world.view, task).container_spec.env[0] for task in live_tasks(laptop)}
    assert environments == {"A=new" if user == "db" else "A=fixed"}


def test_automatic_rollback_keeps_the_hold(laptop: Checkout) -> None:
    laptop.write(
        {"compose.yaml": "services: {db: {image: app, restart: always, environment: ['A=${VALUE}'], scale: 3}}"}
    )
    laptop.shoal("env set VALUE=old")
    laptop.shoal("up --wait")
    docker_stop(laptop, live_tasks(laptop)[0])

    assert "rolled back" in laptop.shoal("env set --apply VALUE=crash", code=1)
    laptop.cluster.wait(120)
    assert [task.slot for task in live_tasks(laptop)] == [2, 3]
    assert laptop.service("db")["UpdateStatus"]["State"] == "rollback_completed"


def survive_failed_update(laptop: Checkout, restart: str, replicas: int) -> Task:
    """Return a task that has kept serving while later tasks of its slot failed."""
    update = "{order: start-first, failure_action: rollback}"
    service = f"image: app, restart: '{restart}', deploy: {{replicas: {replicas}, update_config: {update}}}"
    laptop.write({"compose.yaml": f"services: {{db: {{{service}}}}}"})
    laptop.shoal("up --wait")
    tasks = live_tasks(laptop)

    laptop.shoal("service update --detach --env-add APP=shop|db|db|2|crash|| shop_db")
    laptop.cluster.wait(120)
    assert laptop.service("db")["UpdateStatus"]["State"] == "rollback_completed"
    assert [task.id for task in live_tasks(laptop)] == [task.id for task in tasks]
    return tasks[0]


@pytest.mark.parametrize("replicas", [1, 2])
def test_container_that_survived_a_failed_update_is_held(laptop: Checkout, replicas: int) -> None:
    task = survive_failed_update(laptop, "always", replicas)
    docker_stop(laptop, task)
    assert len(live_tasks(laptop)) == replicas - 1
    assert "a user has stopped container shop_db.1" in read_status(laptop)

    docker_start(laptop, task)
    assert len(live_tasks(laptop)) == replicas
    assert live_tasks(laptop)[0].node_id == task.node_id


def test_restart_policy_applies_to_a_container_that_survived_a_failed_update(laptop: Checkout) -> None:
    task = survive_failed_update(laptop, "on-failure", replicas=1)
    laptop.cluster.world.stop_container(task)
    laptop.cluster.wait(60)
    assert live_tasks(laptop) == []
