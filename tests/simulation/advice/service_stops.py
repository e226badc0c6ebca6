"""Lists the stops that concern a service's image, mode or network."""

from unittest.mock import patch

from tests.simulation.advice.stop import Remedy, Stop
from tests.simulation.advice.team import Team, compose

PUBLISHED = "vendor/app:1"
BUILT = "f" * 63 + "1"  # the simulated builder's digest
DOCKERFILE = {"Dockerfile": "FROM scratch\nCOPY init.sh /\nCOPY generated* /\nLABEL image=1", "init.sh": "1"}


def change_published_image_after_an_upgrade(team: Team) -> None:
    digest = {"Digest": "sha256:" + "a" * 64}
    team.monkeypatch.setattr("cli.stack.build.image_sources.resolve_image_digest", lambda *_: digest)
    files = compose("build: .", image=PUBLISHED) | DOCKERFILE | {".gitignore": "/config\ngenerated"}
    with patch("manager.stacks.revisions.build_input_keys", list):
        team.deploy(files, {"generated": "1"})
    team.steps.append(lambda job: job.write({"generated": "2"}))


def set_pull_policy(policy: str, has: str) -> Remedy:
    def follow(team: Team, text: str) -> None:
        team.commit_replacement("build: .", f"build: ., pull_policy: {policy}")

    return Remedy("set its pull_policy to build or always", follow, has)


def skip_the_first_build(team: Team) -> None:
    team.start(compose("build: .", image="shop-web") | DOCKERFILE)
    team.up += " --no-build"


def change_service_mode(team: Team) -> None:
    team.deploy(compose())
    team.origin.commit(compose("deploy: {mode: global}"))


def make_network_internal(team: Team) -> None:
    team.deploy(compose("networks: [back]", "networks: {back: {}}"))
    team.origin.commit(compose("networks: [back]", "networks: {back: {internal: true}}"))


def take_route_of_another_stack(team: Team) -> None:
    team.start(compose("x-shoal: {web: {address: 'shop.example.com:80'}}"))
    team.laptop.shoal("up --wait -p production")


def share_route(team: Team, text: str) -> None:
    team.commit_replacement(":80'", ":80', weight: 1")
    team.job.shoal("up --wait -p production")


SERVICE_STOPS = [
    Stop(
        change_published_image_after_an_upgrade,
        "did not record enough",
        [
            Remedy("shoal up --build", Team.run_once, BUILT),
            Remedy("shoal up --pull", Team.run_once, PUBLISHED, BUILT),
            set_pull_policy("build", BUILT),
            set_pull_policy("always", PUBLISHED),
        ],
    ),
    Stop(
        skip_the_first_build,
        "has not been built",
        [Remedy("without --no-build", lambda team, _: team.drop_flags("--no-build"), BUILT)],
    ),
    Stop(
        change_service_mode, "service mode change is not allowed", [Remedy("shoal service rm", Team.run_here, "Global")]
    ),
    Stop(
        make_network_internal,
        "already exists with different settings",
        [
            Remedy("choose another name", lambda team, _: team.commit_replacement("back", "private")),
            Remedy("remove the stack first", lambda team, _: team.job.shoal("down -p shop")),
        ],
    ),
    Stop(
        take_route_of_another_stack,
        "is already in use by",
        [
            Remedy("choose another route", lambda team, _: team.commit_replacement("shop.example", "test.example")),
            Remedy("set a weight on both", share_route, "shop.example.com"),
        ],
    ),
]
