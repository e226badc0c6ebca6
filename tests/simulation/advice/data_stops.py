"""Lists the stops that protect the data and the files of a stack, or of a Docker Compose project."""

from collections.abc import Callable

from msgspec.structs import replace

from common.model.compose_import import (
    SHOAL_ENGINE,
    ComposeContainer,
    ComposeMount,
    ComposeNetwork,
    FoundComposeProject,
    ImportDifference,
)
from tests.harness.git_repository import GitRepository
from tests.simulation.advice.stop import Remedy, Stop, accept
from tests.simulation.advice.team import Team, compose

OLD_VOLUME = '"shop_path.old"'
NEW_VOLUME = '"shop_path.new"'
MOVE = "x-shoal: {paths: {./new: {moved_from: ./old}}}"
SITE = {"site/release": "1"}  # the simulated daemon reads this file of each upload
NETWORK = ComposeNetwork(name="shop_default", definition="{}")
INIT_SUBMODULES = "git submodule update"


def mount(*volumes: str, rest: str = "") -> dict[str, str]:
    return compose(f"volumes: {[*volumes]}", rest)


def mount_outside_path_in_a_strict_stack(team: Team) -> None:
    team.deploy(compose())
    team.laptop.shoal("stack strict on shop")
    (team.directory / "keys").mkdir()
    (team.directory / "keys/release").write_text("1")
    team.origin.commit(mount("../../keys:/keys:ro"))


def rename_path(team: Team) -> None:
    team.deploy(mount("./old:/data"))
    team.origin.commit(mount("./new:/data"))


def mount_new_path_below_the_old_target(team: Team) -> None:
    team.deploy(mount("./old:/data"))
    team.origin.commit(mount("./new:/data/files"))


def move_path_that_is_still_mounted(team: Team) -> None:
    team.deploy(mount("./old:/data", "./old:/backup"))
    team.origin.commit(mount("./new:/data", "./old:/backup", rest=MOVE))


def mount_new_path(team: Team, text: str) -> None:
    team.commit_replacement("./old:/", "./other:/")
    team.commit_replacement("paths: {", f"paths: {{./other: {{{text}}}, ")


def move_path_onto_an_earlier_volume(team: Team) -> None:
    team.deploy(mount("./old:/data", "./new:/cache"))
    team.origin.commit(mount("./old:/data"))
    team.laptop.git("pull -q")
    team.laptop.shoal(team.up)
    team.origin.commit(mount("./new:/data", rest=MOVE))


def rename_directory(team: Team) -> None:
    team.up = "up --wait"
    team.clone_name = "shop"
    team.deploy(mount("./old:/data"))
    team.clone_name = "store"
    team.laptop.directory = team.laptop.directory.rename(team.laptop.directory.with_name(team.clone_name))
    team.start_job(team.laptop)


def start_second_stack(team: Team, text: str) -> None:
    team.run_once(text)
    team.stack = "store"


def add_submodule(team: Team) -> None:
    theme = GitRepository(team.directory / "theme")
    theme.commit({"style.css": ""})
    team.origin.git("-c", "protocol.file.allow=always", "submodule", "add", str(theme.directory), "site/theme")
    team.origin.commit({})


def lack_new_submodule(team: Team) -> None:
    team.deploy(compose() | SITE)
    team.origin.commit(mount("./site:/site:ro"))
    add_submodule(team)


def lack_deployed_submodule(team: Team) -> None:
    team.start(mount("./site:/site") | SITE)
    add_submodule(team)
    team.laptop.git("pull -q")
    team.laptop.git("submodule update --init")
    team.laptop.shoal(team.up)
    team.daemon.delivered = {"content/theme/style.css"}


def check_out_sparsely(team: Team) -> None:
    team.deploy(mount("./site:/site") | SITE | {"site/theme/style.css": ""})
    team.daemon.delivered = {"content/theme/style.css"}
    team.steps.append(lambda job: job.git("sparse-checkout set --no-cone /* !/site/theme"))


def change_file_that_the_application_wrote(team: Team) -> None:
    team.deploy(mount("./site:/site") | SITE | {"site/settings": "1"})
    team.daemon.written = {"content/settings"}
    team.origin.commit({"site/settings": "2"})


def ignore_settings_file(team: Team, text: str) -> None:
    team.origin.git("rm", "site/settings")
    team.commit({"site/.gitignore": "settings"})


def hide_directory_on_a_node(team: Team) -> None:
    team.start(mount("./site:/site") | SITE)
    team.daemon.has_directories = True


def mount_large_directory(team: Team) -> None:
    team.monkeypatch.setattr("common.projectfiles.contents.MAX_PROJECT_PATH_FILES", 3)
    team.start(mount("./site:/site") | SITE | {f"site/{number}": "" for number in range(5)})


def choose_content(policy: str, has: str) -> Remedy:
    """The message shows the setting with its first choice, and then lists the others."""

    def follow(team: Team, text: str) -> None:
        team.commit_at_top_level(f"x-shoal: {{paths: {{./site: {{content: {text}}}}}}}")

    return Remedy(policy, follow, has)


def share_data_store(team: Team) -> None:
    team.start(compose("volumes: ['data:/data']", "volumes: {data: {name: rows}}", image="postgres"))
    team.laptop.shoal("up --wait -p production")


def name_volume_in_this_stack(team: Team, text: str) -> None:
    team.commit_replacement("name: rows", "name: '${VOLUME:-rows}'")
    team.job.shoal("env set -p shop VOLUME=separate")


def name_volume_in_the_other_stack(team: Team, text: str) -> None:
    team.commit_replacement("name: rows", "name: '${VOLUME:-rows}'")
    team.job.shoal("env set -p production VOLUME=separate")
    team.job.shoal("up --wait -p production --yes")  # it gives up the data


def list_containers(**settings: object) -> list[ComposeContainer]:
    data = ComposeMount(target="/data", source="/docker/data", volume="shop_data")
    web = ComposeContainer(id="web", name="web", service="web", image="postgres", image_id="1", volumes=[data])
    release = ComposeContainer(id="release", name="release", service="release", image="release:1", image_id="2")
    return [replace(each, networks=[NETWORK.name]) for each in (replace(web, **settings), release)]


def report_project(team: Team, **fields: object) -> None:
    containers = list_containers(is_running=True, published_ports={"8080/tcp": 80})
    found = FoundComposeProject(node_id=team.cluster.nodes[0], containers=containers, networks=[NETWORK])
    team.cluster.docker.add_project("shop", replace(found, **fields))


def run_in_docker(team: Team, **fields: object) -> None:
    port = "{target: 80, published: 8080, mode: host}"
    team.start(compose(f"ports: [{port}], volumes: ['data:/data']", "volumes: {data: {}}", image="postgres"))
    report_project(team, **fields)


def hide_docker_project(team: Team) -> None:
    run_in_docker(team)


def hide_project_that_compose_runs_on_shoal(team: Team) -> None:
    run_in_docker(team, engine=SHOAL_ENGINE)


def fail_to_query_docker(team: Team) -> None:
    run_in_docker(team, containers=[], is_incomplete=True, obstacles=["Docker does not respond"])


def import_with_differences(team: Team) -> None:
    run_in_docker(team, differences=[ImportDifference(text="service web: User changes")])
    team.up += " --import"


def import_project_without_ports(team: Team) -> None:
    team.start(compose("volumes: ['data:/data']", "volumes: {data: {}}", image="postgres"))
    report_project(team, containers=list_containers(is_running=True))
    team.up += " --import"


def import_stopped_project(team: Team, text: str) -> None:
    report_project(team, containers=list_containers())
    team.drop_flags(" --import")
    import_project(team, "--import")


def accept_import(team: Team, text: str) -> None:
    team.drop_flags(" --import")
    import_project(team, f"--import {text}")


def leave_docker(follow: Callable[[Team, str], object]) -> Callable[[Team, str], None]:
    """The daemon looks for a project only until the stack's first deploy."""

    def follow_and_leave(team: Team, text: str) -> None:
        follow(team, text)
        team.cluster.docker.remove()

    return follow_and_leave


def import_project(team: Team, text: str) -> None:
    team.run_once(text)
    assert team.cluster.get("/shoal/v1/cluster/imports/shop")["State"] == "imported"


IMPORT = Remedy("shoal up --import", leave_docker(import_project), "shop_data")
START_EMPTY = Remedy("shoal up --start-empty", leave_docker(Team.run_once), "shop_data")
START_WITHOUT = Remedy("x-shoal: {paths: {./new: {replaces", Team.commit_at_top_level, NEW_VOLUME, OLD_VOLUME)
SITE_VOLUME = '"shop_path.site"'
SET_CONTENT = Remedy("x-shoal", Team.commit_at_top_level, SITE_VOLUME)

DATA_STOPS = [
    Stop(mount_outside_path_in_a_strict_stack, "would upload paths from outside", [accept(has="/keys")]),
    Stop(
        rename_path,
        "would start without the data of",
        [Remedy("x-shoal: {paths: {./new: {moved_from", Team.commit_at_top_level, OLD_VOLUME), START_WITHOUT],
    ),
    Stop(
        mount_new_path_below_the_old_target,
        "would start without the data of",
        [Remedy("mount ./old as before", lambda team, _: team.commit(mount("./old:/data")), OLD_VOLUME), START_WITHOUT],
    ),
    Stop(
        move_path_that_is_still_mounted,
        "but a service still mounts",
        [
            Remedy("change that mount", lambda team, _: team.commit_replacement("./old:/", "./new:/"), OLD_VOLUME),
            Remedy("replaces:", mount_new_path, OLD_VOLUME),
        ],
    ),
    Stop(
        move_path_onto_an_earlier_volume,
        "already has a volume of its own",
        [
            Remedy("remove this setting", lambda team, _: team.commit_replacement(MOVE, ""), NEW_VOLUME),
            Remedy("shoal volume rm", Team.run_here, OLD_VOLUME),
        ],
    ),
    Stop(
        rename_directory,
        "because this directory was",
        [Remedy("name:", Team.commit_at_top_level, OLD_VOLUME), Remedy("-p", start_second_stack, "store_path.old")],
    ),
    Stop(
        lack_new_submodule,
        "These submodules would be deployed as empty directories",
        [Remedy(INIT_SUBMODULES, Team.add_git_step, "/site"), accept("/site")],
    ),
    Stop(
        lack_deployed_submodule,
        "this checkout lacks a part of its commit",
        [Remedy(INIT_SUBMODULES, Team.add_git_step, SITE_VOLUME)],
        also_quotes="git sparse-checkout",
    ),
    Stop(
        check_out_sparsely,
        "this checkout lacks a part of its commit",
        [Remedy("git sparse-checkout", Team.add_git_step, SITE_VOLUME)],
        also_quotes=INIT_SUBMODULES,
    ),
    Stop(
        change_file_that_the_application_wrote,
        "has files that the application wrote on the cluster",
        [
            Remedy("untrack and ignore it in Git", ignore_settings_file, SITE_VOLUME),
            SET_CONTENT,
            choose_content("files", SITE_VOLUME),
        ],
    ),
    Stop(
        hide_directory_on_a_node,
        "would get a new volume",
        [SET_CONTENT, choose_content("data", SITE_VOLUME), choose_content("files", SITE_VOLUME)],
        also_quotes="shoal up --import",
    ),
    Stop(
        mount_large_directory,
        "has more than",
        [SET_CONTENT, choose_content("seed", SITE_VOLUME), choose_content("files", SITE_VOLUME)],
    ),
    Stop(
        share_data_store,
        "a second instance could corrupt it",
        [
            Remedy("give the volume another", name_volume_in_this_stack, '"separate"', '"rows"'),
            Remedy("do that in the other stack", name_volume_in_the_other_stack, '"rows"'),
            Remedy("shoal down", Team.run_here, '"rows"'),
            Remedy("external: true", lambda team, text: team.commit_replacement("rows", f"rows, {text}"), '"rows"'),
        ],
    ),
    Stop(hide_docker_project, "would start without the data that", [IMPORT, START_EMPTY]),
    Stop(
        hide_project_that_compose_runs_on_shoal,
        "has containers that",
        [IMPORT, Remedy("docker compose down", leave_docker(lambda *_: None), "shop_data")],
    ),
    Stop(fail_to_query_docker, "cannot check whether", [START_EMPTY]),
    Stop(
        import_project_without_ports,
        "could receive requests while it is being tested",
        [Remedy("docker compose stop", leave_docker(import_stopped_project), "shop_data")],
    ),
    Stop(
        import_with_differences,
        "would differ from the running project",
        [Remedy("--yes", leave_docker(accept_import), "shop_data")],
        also_quotes="shoal plan --import",
    ),
]
