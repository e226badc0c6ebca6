"""Tests when a new, empty volume in place of a mount with data stops a deploy."""

import pytest
from msgspec.structs import replace

from common.model import Node, Service, Task
from common.model.slot_pin import PATH_EMPTY, PATH_NON_EMPTY, AnonymousVolume
from common.model.volume_copy import VolumeCopy
from manager.store.base import PutObject
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

HARM = "which is new and empty"


def write(laptop: Checkout, mounts: str, volumes: str, service: str = "db", image: str = "db:1") -> None:
    laptop.write(
        {"compose.yaml": f"services: {{{service}: {{image: '{image}', volumes: [{mounts}]}}}}\nvolumes: {{{volumes}}}"}
    )


def find_task(laptop: Checkout) -> Task:
    view = laptop.cluster.world.view
    (service,) = view.find(Service, "name", "shop_db")
    return next(iter(view.latest(Task, "service", service.id)))


def report(laptop: Checkout, **fields: object) -> None:
    """Stand in for the heartbeat of the database's node."""
    world = laptop.cluster.world
    node = world.view.get(Node, find_task(laptop).node_id)
    world.commit(PutObject(replace(node, description=replace(node.description, **fields))))


@pytest.fixture
def shop(laptop: Checkout) -> Checkout:
    write(laptop, "'data:/db/data'", "data: {}")
    laptop.shoal("up --wait")
    report(laptop, volumes=["shop_data"])
    return laptop


@pytest.mark.parametrize(
    "mount", ["pgdata:/db/data", "pgdata:/db/data/", "pgdata:/db", "pgdata:/db/data/18", "/db/data"]
)
def test_new_volume_in_place_of_data_stops(shop: Checkout, mount: str) -> None:
    write(shop, f"'{mount}'", "pgdata: {}")
    assert shop.shoal("up -d", code=1).count(HARM) == 1
    assert shop.revision() == 1
    assert HARM in shop.shoal("up -d --yes")
    assert HARM not in shop.shoal("up -d")


def test_volume_that_its_node_has_yet_to_report_counts(laptop: Checkout) -> None:
    write(laptop, "'data:/db/data'", "data: {}")
    laptop.shoal("up --wait")
    write(laptop, "'pgdata:/db/data'", "pgdata: {}")
    assert '`x-shoal: {replaces: "data"}`' in laptop.shoal("up -d", code=1)


@pytest.mark.parametrize("removal", ["down", "down db", "compose rm -fs db", "service rm shop_db"])
def test_rename_after_a_removal_stops(shop: Checkout, removal: str) -> None:
    shop.write(
        {
            "compose.yaml": "services: {web: {image: app}, db: {image: db, volumes: ['data:/db/data']}}\nvolumes: {data: {}}"
        }
    )
    shop.shoal("up --wait")
    shop.shoal(removal)
    write(shop, "'pgdata:/db/data'", "pgdata: {}")
    assert HARM in shop.shoal("up -d", code=1)


def test_service_that_was_deleted_earlier_or_is_in_another_file_is_not_renamed(shop: Checkout) -> None:
    shop.shoal("down")
    other = "name: shop\nservices: {stats: {image: db, volumes: ['stats:/db/data']}}\nvolumes: {stats: {}}"
    shop.write({"stats.yaml": other})
    assert HARM not in shop.shoal("plan -f stats.yaml", code=2)

    shop.write({"compose.yaml": "services: {web: {image: app}}"})
    shop.shoal("up --wait")
    write(shop, "'pgdata:/db/data'", "pgdata: {}", service="postgres")
    assert HARM not in shop.shoal("up -d")


def write_databases(laptop: Checkout, **mounts: str) -> None:
    services = ", ".join(f"{key}: {{image: db, volumes: ['{mount}']}}" for key, mount in mounts.items())
    volumes = ", ".join(f"{mount.partition(':')[0]}: {{}}" for mount in mounts.values())
    laptop.write({"compose.yaml": f"services: {{{services}}}\nvolumes: {{{volumes}}}"})


@pytest.mark.parametrize("is_down", [False, True])
def test_service_can_be_added_next_to_a_renamed_one_that_keeps_its_volume(shop: Checkout, is_down: bool) -> None:
    if is_down:
        shop.shoal("down")
    write_databases(shop, main="data:/db/data", stats="stats:/db/data")
    assert HARM not in shop.shoal("up -d")


@pytest.mark.parametrize("target", ["/db/data", "/dumps"])
def test_each_removed_service_of_the_image_can_be_the_predecessor(laptop: Checkout, target: str) -> None:
    write_databases(laptop, backup="dumps:/dumps", db="data:/db/data")
    laptop.shoal("up --wait")
    write_databases(laptop, postgres=f"new:{target}")
    assert HARM in laptop.shoal("up -d", code=1)


@pytest.mark.parametrize("is_down", [False, True])
def test_renamed_service_of_the_same_image_stops(shop: Checkout, is_down: bool) -> None:
    if is_down:
        shop.shoal("down")
    write(shop, "'pgdata:/db/data'", "pgdata: {}", service="postgres", image="db:2")
    assert HARM in shop.shoal("up -d", code=1)
    write(shop, "'pgdata:/db/data'", "pgdata: {}", service="postgres", image="other")
    assert HARM not in shop.shoal("up -d")


@pytest.mark.parametrize(
    ("mounts", "volumes"),
    [
        ("'data:/db/data', 'dumps:/dumps'", "data: {}, dumps: {}"),
        ("'data:/db/data', 'wal:/db/data/wal'", "data: {}, wal: {}"),
        ("'data:/db/data', 'all:/db'", "data: {}, all: {}"),
        ("", ""),
        ("'data:/other'", "data: {}"),
        ("'pgdata:/db/data'", "pgdata: {name: shop_data}"),
        ("'pgdata:/db/data'", "pgdata: {x-shoal: {replaces: data}}"),
        ("'pgdata:/db/data'", "pgdata: {x-shoal: {replaces: [other, shop_data]}}"),
        ("'pgdata:/db/data'", "pgdata: {x-shoal: {empty: allowed}}"),
        ("'pgdata:/db/data'", "pgdata: {driver_opts: {type: nfs, o: addr=nas, device: ':/db'}}"),
    ],
)
def test_harmless_or_declared_change_passes(shop: Checkout, mounts: str, volumes: str) -> None:
    write(shop, mounts, volumes)
    assert "WARNING" not in shop.shoal("up -d")


def test_replaces_must_name_the_old_volume_and_changes_no_service(shop: Checkout) -> None:
    write(shop, "'pgdata:/db/data'", "pgdata: {x-shoal: {replaces: other}}")
    assert HARM in shop.shoal("up -d", code=1)
    write(shop, "'pgdata:/db/data'", "pgdata: {x-shoal: {replaces: data}}")
    shop.shoal("up --wait")
    before = shop.service("db")["Spec"]
    write(shop, "'pgdata:/db/data'", "pgdata: {}")
    shop.shoal("up -d")
    assert shop.service("db")["Spec"] == before


def test_project_path_in_place_of_a_named_volume_stops_unless_it_replaces_it(shop: Checkout) -> None:
    files = "services: {db: {image: db, volumes: ['./postgres:/db/data']}}\n"
    shop.write({"compose.yaml": files})
    setting = 'x-shoal: {paths: {"./postgres": {replaces: "data"}}}'
    assert setting in shop.shoal("up -d", code=1)
    shop.write({"compose.yaml": files + setting})
    assert HARM not in shop.shoal("up -d")


def test_renewal_revert_and_rollback_pass(shop: Checkout) -> None:
    write(shop, "'pgdata:/db/data'", "pgdata: {}")
    assert HARM not in shop.shoal("up --wait -V")
    write(shop, "'data:/db/data'", "data: {}")
    assert HARM not in shop.shoal("up --wait")
    assert HARM not in shop.shoal("rollback --to 2")


@pytest.mark.parametrize(
    "fields", [{"volume_copies": {"shop_data": [VolumeCopy(empty=True)]}}, {"volumes": ["shop_data", "shop_pgdata"]}]
)
def test_empty_old_volume_or_existing_new_one_passes(shop: Checkout, fields: dict[str, object]) -> None:
    report(shop, **fields)
    write(shop, "'pgdata:/db/data'", "pgdata: {}")
    assert HARM not in shop.shoal("up -d")


@pytest.mark.parametrize(("state", "code"), [(PATH_NON_EMPTY, 1), (PATH_EMPTY, 0)])
def test_host_path_stops_only_with_data(laptop: Checkout, state: str, code: int) -> None:
    write(laptop, "'/srv/db:/db/data'", "")
    laptop.shoal("up -d")
    laptop.shoal("up --wait")
    report(laptop, host_paths={"/srv/db": state})
    write(laptop, "'pgdata:/db/data'", "pgdata: {}")
    assert ("host path /srv/db" in laptop.shoal("up -d", code=code)) == bool(code)


@pytest.mark.parametrize("has_data", [True, False])
def test_anonymous_volume_stops_only_with_data_and_is_named_once(laptop: Checkout, has_data: bool) -> None:
    write(laptop, "'/db/data'", "")
    laptop.shoal("up --wait")
    task = find_task(laptop)
    volume = AnonymousVolume(task.service_id, "shop_db", task.slot, task.spec_version.index, "/db/data", has_data)
    report(laptop, anonymous_volumes=[volume], current_anonymous_volumes={"0123abcd": volume})

    write(laptop, "'pgdata:/db/data'", "pgdata: {}")
    assert laptop.shoal("up -d", code=int(has_data)).count("0123abcd") == int(has_data)
    assert laptop.shoal("up -d --yes").count("0123abcd") == int(has_data)


def write_order(laptop: Checkout, order: str, image: str = "db:1", section: str = "update_config") -> None:
    config = f"{{order: {order}}}" if order else "{}"
    laptop.write({"compose.yaml": f"services: {{db: {{image: '{image}', deploy: {{{section}: {config}}}}}}}"})


def deploy_with_image_volume(laptop: Checkout, order: str, *, has_data: bool = True) -> None:
    write_order(laptop, order)
    laptop.shoal("up --wait")
    task = find_task(laptop)
    volume = AnonymousVolume(task.service_id, "shop_db", task.slot, task.spec_version.index, "/db/data", has_data)
    report(laptop, anonymous_volumes=[volume], current_anonymous_volumes={"0123abcd": volume})
    status = replace(task.status, stateless=False, volume_paths=("/db/data",))
    laptop.cluster.world.commit(PutObject(replace(task, status=status)))


@pytest.mark.parametrize("image", ["db:1", "db:2"], ids=["order only", "with an update"])
@pytest.mark.parametrize("is_stopped", [False, True])
def test_switch_to_start_first_stops_if_an_image_volume_has_data(
    laptop: Checkout, image: str, is_stopped: bool
) -> None:
    deploy_with_image_volume(laptop, "")
    if is_stopped:
        laptop.shoal("compose stop")

    write_order(laptop, "start-first", image)
    output = laptop.shoal("up -d", code=1)
    assert (output.count(HARM), output.count("0123abcd"), laptop.revision()) == (1, 1, 1)
    assert "change `order: start-first` to `stop-first`" in output

    write_order(laptop, "stop-first", image)
    assert HARM not in laptop.shoal("up -d")


@pytest.mark.parametrize("section", ["update_config", "rollback_config"])
def test_accepted_start_first_does_not_stop_again(laptop: Checkout, section: str) -> None:
    deploy_with_image_volume(laptop, "stop-first")
    write_order(laptop, "start-first", section=section)
    assert HARM in laptop.shoal("up -d --yes")
    write_order(laptop, "start-first", "db:2", section)
    assert HARM not in laptop.shoal("up -d")


@pytest.mark.parametrize(("order", "has_data"), [("start-first", True), ("", False)])
def test_start_first_passes_if_deployed_or_without_data(laptop: Checkout, order: str, has_data: bool) -> None:
    deploy_with_image_volume(laptop, order, has_data=has_data)
    write_order(laptop, "start-first", "db:2")
    assert HARM not in laptop.shoal("up -d")


def write_sharers(laptop: Checkout, volume: str) -> None:
    mount = f"volumes: ['{volume}:/db/data']"
    services = f"db: {{image: db, {mount}}}, tool: {{image: migrate, profiles: [tools], {mount}}}"
    laptop.write({"compose.yaml": f"services: {{{services}, web: {{image: app}}}}\nvolumes: {{{volume}: {{}}}}"})


@pytest.mark.parametrize("command", ["compose run --detach db", "compose run --detach tool", "up -d tool"])
def test_command_that_would_create_the_new_volume_first_stops(shop: Checkout, command: str) -> None:
    write_sharers(shop, "pgdata")
    assert shop.shoal(command, code=1).count(HARM) == 1
    assert HARM in shop.shoal("up -d", code=1)


@pytest.mark.parametrize(
    "command", ["up -d web", "compose run --detach web", "compose run --detach -v scratch:/db/data db"]
)
def test_command_that_does_not_create_the_new_volume_passes(shop: Checkout, command: str) -> None:
    write_sharers(shop, "pgdata")
    assert HARM not in shop.shoal(command)


def test_removal_of_two_nodes_counts_neither_as_a_copy(laptop: Checkout) -> None:
    laptop.shoal("service create -d --name db --replicas 2 --mount source=data,target=/data db")
    world = laptop.cluster.world
    nodes = [*world.view.all(Node)][-2:]
    for node in nodes:
        world.commit(PutObject(replace(node, description=replace(node.description, volumes=["data"]))))

    first, second = (node.id for node in nodes)
    assert laptop.cluster.get(f"/shoal/v1/cluster/node-data/{first}?remove=unknown")["Warnings"] == []
    assert "volume data exists only on" in laptop.shoal(f"node rm -f {first} {second}", code=1)
    assert world.view.get(Node, first)


def test_ambiguous_name_does_not_hide_the_loss_of_another_node(laptop: Checkout) -> None:
    laptop.shoal("service create -d --name db --replicas 2 --mount source=data,target=/data db")
    world = laptop.cluster.world
    *twins, holder = world.view.all(Node)
    world.commit(PutObject(replace(holder, description=replace(holder.description, volumes=["data"]))))
    for node in twins:
        world.commit(PutObject(replace(node, description=replace(node.description, hostname="rejoined"))))

    assert "volume data exists only on" in laptop.shoal(f"node rm -f {holder.id} rejoined", code=1)
    assert world.view.get(Node, holder.id)
