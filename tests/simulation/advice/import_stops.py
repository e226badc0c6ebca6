"""Lists the obstacles to `up --import`. The script runs without that flag afterward."""

from collections.abc import Callable

from msgspec.structs import replace

from common.model.compose_import import ComposeContainer
from tests.simulation.advice.data_stops import accept_import, leave_docker, list_containers, report_project
from tests.simulation.advice.stop import Remedy, Stop
from tests.simulation.advice.team import Team, compose

PORT = "ports: [{target: 80, published: 8080, mode: host}]"
DATA = "volumes: ['data:/data']"
ELSEWHERE = "deploy: {placement: {constraints: [node.hostname != node0]}}"
GLOBAL = "deploy: {mode: global}"
PROFILE = "  debug: {image: app, profiles: [debug]}\nvolumes: {data: {}}"


def list_running(**settings: object) -> list[ComposeContainer]:
    return list_containers(is_running=True, published_ports={"8080/tcp": 80}, **settings)


def start_import(team: Team, web: str = DATA, image: str = "postgres", **fields: object) -> None:
    team.start(compose(f"{PORT}, {web}", "volumes: {data: {}}", image=image))
    report_project(team, **fields)
    team.up += " --import"


def import_after(quote: str, change: Callable[[Team, str], object]) -> Remedy:
    def follow(team: Team, text: str) -> None:
        change(team, text)
        accept_import(team, "")

    return Remedy(quote, leave_docker(follow), "shop_data")


def import_after_commit(quote: str, old: str, new: str) -> Remedy:
    return import_after(quote, lambda team, _: team.commit_replacement(old, new))


def restore_containers(team: Team, text: str) -> None:
    report_project(team)


def import_without_containers(team: Team) -> None:
    start_import(team, containers=[])


def import_on_drained_node(team: Team) -> None:
    start_import(team)
    team.laptop.shoal(f"node update --availability drain {team.cluster.nodes[0]}")


def import_with_constraint(team: Team) -> None:
    start_import(team, f"{DATA}, {ELSEWHERE}")


def import_global_service(team: Team) -> None:
    start_import(team, f"{DATA}, {GLOBAL}")


def import_with_new_image(team: Team) -> None:
    start_import(team, image="postgres:18")


def import_without_image(team: Team) -> None:
    start_import(team, containers=list_running(image_id=""))


def import_without_mount(team: Team) -> None:
    start_import(team, "volumes: []")


def list_with_debugger(*, is_running: bool) -> list[ComposeContainer]:
    web, release = list_running()
    return [web, release, replace(release, id="debug", name="debug", service="debug", is_running=is_running)]


def import_without_profile(team: Team) -> None:
    start_import(team, containers=list_with_debugger(is_running=True))
    team.origin.commit(compose(f"{PORT}, {DATA}", PROFILE, image="postgres"))


def stop_debugger(team: Team, text: str) -> None:
    report_project(team, containers=list_with_debugger(is_running=False))


def import_into_existing_stack(team: Team) -> None:
    start_import(team)
    team.laptop.shoal("up --wait -p shop --start-empty release")


def update_existing_stack(team: Team, text: str) -> None:
    team.drop_flags(" --import")


def import_over_existing_volume(team: Team) -> None:
    start_import(team)
    team.laptop.shoal("up --wait -p shop --start-empty")
    team.laptop.shoal("down -p shop")


def remove_volume(team: Team, text: str) -> None:
    team.run_here(text)
    team.cluster.wait(60)


IMPORT_STOPS = [
    Stop(
        import_without_containers,
        "only its containers record",
        [import_after("docker compose create", restore_containers)],
    ),
    Stop(import_on_drained_node, "the node accepts no tasks", [import_after("shoal node update", Team.run_here)]),
    Stop(
        import_with_constraint, "excludes the node", [import_after_commit("add its constraints after", ELSEWHERE, "")]
    ),
    Stop(import_global_service, "is global", [import_after_commit("deploy.mode", GLOBAL, "")]),
    Stop(import_with_new_image, "has data from", [import_after_commit("change the image after", ":18", "")]),
    Stop(import_without_image, "no longer exists", [import_after("docker compose up", restore_containers)]),
    Stop(import_without_mount, "would lose", [import_after_commit("mount it as in the file", "volumes: []", DATA)]),
    Stop(
        import_without_profile,
        "but this deploy has no service",
        [
            import_after("pass the files and profiles", lambda team, _: team.add_flags("--profile debug")),
            import_after("stop the container", stop_debugger),
        ],
    ),
    Stop(
        import_into_existing_stack,
        "already exists: omit",
        [
            Remedy("omit --import", leave_docker(update_existing_stack), "shop_data"),
            import_after("shoal down", Team.run_here),
        ],
    ),
    Stop(import_over_existing_volume, "already exists in Shoal", [import_after("shoal volume rm", remove_volume)]),
]
