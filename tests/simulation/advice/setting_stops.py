"""Lists the stops that protect a stack's settings and variables."""

import os
import re
from unittest.mock import patch

from cli.api.client import DaemonClient
from tests.simulation.advice.stop import Remedy, Stop, accept
from tests.simulation.advice.team import SECRET, Clone, Team, compose

OVERRIDE = "compose.override.yaml"
HOSTNAME = "shop.example.com"
ROUTE = f"services: {{web: {{x-shoal: {{web: '{HOSTNAME}:80'}}}}}}"
SAMPLE = "KEY=sample\n"
PRIVATE = f"KEY={SECRET}\n"
REFERENCE = compose("environment: ['URL=db:${KEY:-sample}']")


def forget_file(team: Team) -> None:
    team.deploy(compose() | {"production.yaml": ROUTE}, flags="-f compose.yaml -f production.yaml")


def name_fewer_files(team: Team) -> None:
    team.up += " -f compose.yaml"
    team.deploy(compose() | {"production.yaml": ROUTE}, flags="-f production.yaml")


def name_fewer_files_after_down(team: Team) -> None:
    team.up += " -f compose.yaml"
    files = compose("volumes: ['data:/data']", "volumes: {data: {}}")
    team.deploy(files | {"production.yaml": ROUTE}, flags="-f production.yaml")
    team.laptop.shoal("down -p shop")


def replace_files(team: Team, text: str) -> None:
    team.drop_flags("-f compose.yaml")
    if text.startswith("-f"):
        team.add_flags(text)
    else:
        team.run_here(text)


def deploy_override_file_first(team: Team) -> None:
    team.monkeypatch.setattr(DaemonClient, "is_remote", True)
    team.start(compose() | {OVERRIDE: "services: {web: {user: developer}}"})


def export_stored_variable(team: Team) -> None:
    team.start(REFERENCE)
    team.laptop.shoal(f"env set -p shop KEY={SECRET}")
    team.laptop.shoal(team.up)
    team.monkeypatch.setenv("KEY", "sample")


def have_other_secret_file(team: Team) -> None:
    team.deploy(compose("configs: [key]", "configs: {key: {file: key}}"), {"key": SECRET})
    team.steps.append(lambda job: job.write({"key": "sample"}))


def lack_override_file(team: Team) -> None:
    team.deploy(compose(), {OVERRIDE: ROUTE})


def delete_selected_file(team: Team) -> None:
    team.deploy(compose() | {"production.yaml": ROUTE, ".env": "COMPOSE_FILE=compose.yaml:production.yaml"})
    team.origin.git("rm", "production.yaml", ".env")
    team.origin.commit({})


def commit_override_file(team: Team) -> None:
    team.deploy(compose())
    team.origin.commit({OVERRIDE: "services: {web: {user: developer}}"})


def lack_dotenv(team: Team) -> None:
    team.deploy(REFERENCE, {".env": PRIVATE})


def forget_env_file_option(team: Team) -> None:
    team.deploy(REFERENCE | {"production.env": PRIVATE}, flags="--env-file production.env")


def forget_env_file_option_of_a_service_file(team: Team) -> None:
    files = compose("user: '${KEY:-sample}', env_file: production.env") | {"production.env": PRIVATE}
    team.deploy(files, flags="--env-file production.env")


def forget_env_file_option_next_to_dotenv(team: Team) -> None:
    team.deploy(REFERENCE | {".env": SAMPLE, "production.env": PRIVATE}, flags="--env-file production.env")


def lack_optional_env_file(team: Team) -> None:
    team.deploy(compose("env_file: [{path: app.env, required: false}]"), {"app.env": PRIVATE})


def lack_required_env_file(team: Team) -> None:
    team.deploy(compose("env_file: app.env"), {"app.env": PRIVATE})
    team.laptop.shoal("env set -p shop OTHER=1")


def pass_committed_env_file(team: Team) -> None:
    team.start(REFERENCE | {"hosting.env": SAMPLE})
    team.laptop.shoal(f"env set -p shop KEY={SECRET}")
    team.laptop.shoal(team.up)
    team.up += " --env-file hosting.env"


def edit_compose_file(team: Team) -> None:
    team.deploy(compose("environment: [KEY=sample]"), compose(f"environment: [KEY={SECRET}]"))


def edit_config_file(team: Team) -> None:
    team.deploy(compose("configs: [key]", "configs: {key: {file: key}}") | {"key": "sample"}, {"key": SECRET})


def edit_dotenv(team: Team) -> None:
    team.deploy(REFERENCE | {".env": SAMPLE}, {".env": PRIVATE})


def edit_env_file(team: Team) -> None:
    team.deploy(compose("env_file: app.env") | {"app.env": SAMPLE}, {"app.env": PRIVATE})


def edit_dotenv_before_an_upgrade(team: Team) -> None:
    with patch("cli.stack.commit.request.with_sources", lambda *arguments: arguments[-1]):
        edit_dotenv(team)


def record_edits(team: Team, text: str) -> None:
    team.laptop.shoal(team.up)
    (command,) = re.findall(r"`(shoal env [^`]+ [^`]+)`", team.fail())
    team.run_there(command)


def edit_file_of_env_file_option(team: Team) -> None:
    team.up += " --env-file hosting.env"
    team.deploy(REFERENCE | {"hosting.env": SAMPLE}, {"hosting.env": PRIVATE})


def store_and_drop_option(team: Team, text: str) -> None:
    (command,) = re.findall(r"`(shoal env [^`]+ [^`]+)`", team.fail())
    team.run_there(command)
    team.drop_flags(text)


def lack_shell_value(team: Team) -> None:
    with patch.dict(os.environ, KEY=SECRET):
        team.deploy(compose("user: '${KEY}'"))


def follow_repository_after_a_deploy_with_shell_values(team: Team) -> None:
    def push(job: Clone) -> str:
        return team.cluster.push("shop", {"compose.yaml": (job.directory / "compose.yaml").read_text()})

    with patch.dict(os.environ, KEY=SECRET):
        team.deploy(compose("user: '${KEY}'"))
    team.laptop.shoal(f"stack follow -p shop {push(team.laptop)}")
    team.steps.append(push)
    team.up = "stack sync shop"


def split_variable(team: Team) -> None:
    team.up += " --env-file app.env"
    team.deploy(compose("user: '${KEY}', env_file: app.env"), {"app.env": SAMPLE})
    team.laptop.shoal("env import -p shop app.env")
    team.laptop.shoal(f"env set -p shop app.env:KEY={SECRET}")
    team.steps.append(lambda job: job.write({"app.env": SAMPLE}))


def update_env_file(team: Team, text: str) -> None:
    assert SECRET in team.job.shoal(text.removeprefix("shoal "))
    team.add_step(lambda job: job.write({"app.env": PRIVATE}))


def default_imported_variable(team: Team) -> None:
    team.start(compose("user: '${KEY:-sample}', env_file: app.env"), {"app.env": PRIVATE})
    team.laptop.shoal("env import -p shop --as app.env app.env")


def copy(quote: str, name: str, has: str) -> Remedy:
    return Remedy(quote, lambda team, _: team.copy_from_laptop(name), has)


def repeat(name: str) -> Remedy:
    return Remedy("repeat", lambda team, _: team.repeat_edit(name), has=SECRET, lacks="sample")


def keep_secret(quote: str, follow=Team.run_there) -> Remedy:
    return Remedy(quote, follow, has=SECRET, lacks="sample")


ACCEPT_SAMPLE = accept(has="sample", lacks=SECRET)
LOST_VALUES = "these variables would lose their deployed values"
EMPTIED_VALUES = "to an empty one, a sample or a default"
LOST_SETTINGS = "these settings would change"
LOST_EDIT = "Another checkout deployed an uncommitted edit of"
ENV_FILE_OPTION_REMEDIES = [
    keep_secret("--env-file", Team.add_flags),
    keep_secret("shoal env"),
    accept("sample"),
]

FEWER_FILES_REMEDIES = [
    Remedy("-f", replace_files, HOSTNAME),
    Remedy("shoal env set", replace_files, HOSTNAME),
    accept(lacks=HOSTNAME),
]

SETTING_STOPS = [
    Stop(name_fewer_files, "the stack would lose", FEWER_FILES_REMEDIES),
    Stop(name_fewer_files_after_down, "the stack would lose", FEWER_FILES_REMEDIES),
    Stop(
        deploy_override_file_first,
        "which often holds development settings",
        [
            Remedy("-f", Team.add_flags, lacks="developer"),
            Remedy("shoal env set", Team.run_here, lacks="developer"),
            accept(has="developer"),
        ],
    ),
    Stop(
        export_stored_variable,
        "would replace the stored values",
        [
            keep_secret("Unset them in the shell", lambda team, _: team.monkeypatch.delenv("KEY")),
            Remedy("shoal env unset", Team.run_here, has="sample", lacks=SECRET),
            ACCEPT_SAMPLE,
        ],
    ),
    Stop(
        have_other_secret_file,
        "which another checkout deployed",
        [copy("Copy the deployed content", "key", SECRET), ACCEPT_SAMPLE],
    ),
    Stop(
        forget_file,
        LOST_SETTINGS,
        [
            Remedy("-f", Team.add_flags, HOSTNAME),
            Remedy("shoal env set", Team.run_here, HOSTNAME),
            accept(lacks=HOSTNAME),
        ],
    ),
    Stop(
        lack_override_file,
        LOST_SETTINGS,
        [
            copy("Copy the file", OVERRIDE, HOSTNAME),
            Remedy("commit it there", Team.commit_there, HOSTNAME),
            accept(lacks=HOSTNAME),
        ],
    ),
    Stop(
        delete_selected_file,
        LOST_SETTINGS,
        [
            Remedy(
                "Restore the file's settings",
                lambda team, _: team.commit(compose(f"x-shoal: {{web: '{HOSTNAME}:80'}}")),
                HOSTNAME,
            ),
            accept(lacks=HOSTNAME),
        ],
    ),
    Stop(
        commit_override_file,
        "The last deploy did not apply",
        [
            Remedy("-f", Team.add_flags, lacks="developer"),
            Remedy("shoal env set", Team.run_here, lacks="developer"),
            accept(has="developer"),
        ],
    ),
    Stop(
        lack_dotenv,
        LOST_VALUES,
        [copy("Restore the file", ".env", SECRET), keep_secret("shoal env import"), ACCEPT_SAMPLE],
    ),
    Stop(forget_env_file_option, LOST_VALUES, ENV_FILE_OPTION_REMEDIES),
    Stop(forget_env_file_option_of_a_service_file, LOST_VALUES, ENV_FILE_OPTION_REMEDIES),
    Stop(forget_env_file_option_next_to_dotenv, LOST_VALUES, ENV_FILE_OPTION_REMEDIES),
    Stop(
        lack_optional_env_file,
        LOST_VALUES,
        [copy("Restore the file", "app.env", SECRET), keep_secret("shoal env import"), accept(lacks=SECRET)],
    ),
    Stop(
        lack_required_env_file,
        "restore it, or store it with",
        [copy("restore it", "app.env", SECRET), keep_secret("shoal env import")],
    ),
    Stop(
        pass_committed_env_file,
        "would replace the stored values of these",
        [
            keep_secret("--env-file", Team.drop_flags),
            Remedy("shoal env unset", Team.run_here, has="sample", lacks=SECRET),
            ACCEPT_SAMPLE,
        ],
    ),
    Stop(
        edit_compose_file,
        LOST_EDIT,
        [keep_secret("Commit the edit there", Team.commit_there), repeat("compose.yaml"), ACCEPT_SAMPLE],
    ),
    Stop(
        edit_config_file,
        LOST_EDIT,
        [keep_secret("Commit the edit there", Team.commit_there), repeat("key"), ACCEPT_SAMPLE],
    ),
    Stop(edit_dotenv, LOST_EDIT, [keep_secret("shoal env"), repeat(".env"), ACCEPT_SAMPLE]),
    Stop(edit_env_file, LOST_EDIT, [keep_secret("shoal env"), repeat("app.env"), ACCEPT_SAMPLE]),
    Stop(
        edit_file_of_env_file_option,
        LOST_EDIT,
        [keep_secret("--env-file", store_and_drop_option), repeat("hosting.env"), ACCEPT_SAMPLE],
        also_quotes="shoal env import",
    ),
    Stop(
        edit_dotenv_before_an_upgrade,
        "and had other values for",
        [keep_secret("shoal up", record_edits), ACCEPT_SAMPLE],
    ),
    Stop(
        follow_repository_after_a_deploy_with_shell_values,
        EMPTIED_VALUES,
        [
            keep_secret("shoal env set", Team.run_here),
            Remedy("shoal stack sync --yes", Team.run_here, lacks=SECRET),
        ],
    ),
    Stop(
        lack_shell_value,
        EMPTIED_VALUES,
        [keep_secret("shoal env set", Team.run_here), accept(lacks=SECRET)],
    ),
    Stop(
        split_variable,
        "would have two values",
        [
            keep_secret("shoal env ls", update_env_file),
            Remedy("shoal env import", Team.run_here, has="sample", lacks=SECRET),
            accept(has='"User": "sample"'),
        ],
    ),
    Stop(
        default_imported_variable,
        "would be empty or get a default",
        [keep_secret("shoal env set", Team.run_here), accept(has='"User": "sample"')],
    ),
]
