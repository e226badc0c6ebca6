"""Lists the stops for an older commit and for another repository."""

from tests.simulation.advice.stop import Remedy, Stop, accept
from tests.simulation.advice.team import Team, compose


def fall_behind(team: Team) -> None:
    team.start(compose())
    team.start_job()
    team.origin.commit(compose("command: newer"))
    team.clone().shoal(team.up)


def share_the_name_of_another_repository(team: Team) -> None:
    team.start(compose("command: own"), compose("command: foreign"))
    team.laptop.git("remote set-url origin https://git.test/other")
    team.laptop.shoal(team.up)


def choose_another_name(team: Team, text: str) -> None:
    team.stack = "store"
    team.up = f"up --wait {text} store"


COMMIT_STOPS = [
    Stop(
        fall_behind,
        "so this deploy would undo it",
        [Remedy("git pull", Team.add_git_step, "newer")],
        also_quotes="shoal rollback",
    ),
    Stop(
        share_the_name_of_another_repository,
        "belongs to another project",
        [Remedy("-p", choose_another_name, "own"), accept("own", "foreign")],
    ),
]
