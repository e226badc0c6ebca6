"""Implements `shoal compose run`."""

from __future__ import annotations

import os
import shlex
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from cli.api.errors import CliError, SilentExit
from cli.commands.compose.containers import TerminalFlags, should_allocate_tty, terminal_options
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.consent import yes_option
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.typed import read_options
from cli.flags.usage import as_usage_error
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.stack.build.existing_images import MissingImagePlan
from cli.stack.checks.finding import Finding
from cli.stack.checks.registry import DeployMode
from cli.stack.commit.commit import CommitOptions
from cli.stack.commit.plan import print_plan_notes
from cli.stack.commit.request import with_notes
from cli.stack.confirm.announce import announce_remote_target
from cli.stack.confirm.confirmation import list_notes
from cli.stack.current import load_current_project
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.pipeline import Deploy
from cli.stack.run.container_name import find_earlier_job, free_container_name
from cli.stack.run.dependencies import Dependencies
from cli.stack.run.files import CopiedPath, OneOffFiles
from cli.stack.run.mounts import RunMounts
from cli.stack.run.one_off import run_attached_one_off, wait_for_one_off_task
from cli.stack.run.stale_image import check_stale_image
from cli.stack.up_flags import PULL_POLICIES, override_pull_policy
from cli.terminal.attached import AttachOptions
from common.compose.values import as_key_value_map, as_labels
from common.composefile.bind_mounts import first_relative_bind_source, may_have_files_elsewhere
from common.composefile.env_files import resolve_environment
from common.composefile.jobs import list_jobs_to_run
from common.notation.pairs import collect_environment
from common.one_off import COPIES_FILES_LABEL

if TYPE_CHECKING:
    from common.responses.plans import Plan


class _OneOffFlags(NamedTuple):
    build: bool = False
    cap_add: Sequence[str] = ()
    cap_drop: Sequence[str] = ()
    container_name: str = ""
    detach: bool = False
    entrypoint: str | None = None
    env: Sequence[str] = ()
    env_from_file: Sequence[str] = ()
    interactive: bool = False
    label: Sequence[str] = ()
    no_deps: bool = False
    publish: Sequence[str] = ()
    pull: str | None = None
    service_ports: bool = False
    use_aliases: bool = False
    user: str | None = None
    volume: Sequence[str] = ()
    words: Sequence[str] = ()
    workdir: str | None = None
    yes: bool = False


@click.command(
    cls=ShoalCommand,
    usage="SERVICE [COMMAND] [ARG...]",
    interspersed=False,
    examples=[
        "shoal compose run web python manage.py createsuperuser",
        "shoal compose run --no-deps --entrypoint sh web",
    ],
)
@click.option("--build", is_flag=True, help="Build the images first, even if they exist")
@click.option("--cap-add", multiple=True, help="Add a Linux capability")
@click.option("--cap-drop", multiple=True, help="Drop a Linux capability")
@click.option("-d", "--detach", is_flag=True, help="Run in the background and print the job's name")
@click.option("--entrypoint", help="Override the entrypoint")
@click.option("-e", "--env", multiple=True, metavar="NAME[=VALUE]", help="Set an environment variable")
@click.option("--env-from-file", multiple=True, metavar="FILE", help="Read environment variables from a file")
@click.option("-l", "--label", multiple=True, metavar="NAME=VALUE", help="Set a container label")
@click.option("--name", "container_name", default="", help="Name of the container")
@click.option("--no-deps", is_flag=True, help="Do not start or wait for the service's dependencies")
@click.option("-p", "--publish", multiple=True, metavar="PORT", help="Publish a port")
@click.option("--pull", type=click.Choice(PULL_POLICIES), help="Override the pull_policy for this command")
@click.option("--quiet-pull", is_flag=True, help="Accepted for compatibility: nodes pull silently")
@click.option("--remove-orphans", is_flag=True, help="Accepted for compatibility: `shoal up` removes orphans")
@click.option("--rm", is_flag=True, help="Accepted for compatibility: the container is always removed")
@click.option("-P", "--service-ports", is_flag=True, help="Publish the service's ports")
@terminal_options
@click.option("--use-aliases", is_flag=True, help="Also respond to the service's names on its networks")
@click.option("-u", "--user", metavar="NAME|UID[:GROUP|GID]", help="User and group")
@click.option(
    "-v",
    "--volume",
    multiple=True,
    metavar="SOURCE:TARGET",
    help="Mount a volume, or a file or directory of this machine",
)
@click.option("-w", "--workdir", help="Working directory in the container")
@yes_option
@name_argument("SERVICE")
@click.argument("words", nargs=-1)
@click.pass_obj
def run(session: CliSession, /, name: str, **params: Any) -> None:
    """The command gets the service's image, environment, secrets, networks and volumes, and runs on the node that has its data.

    If the daemon cannot see the project, files written to the service's mounts stay on the cluster: download them with
    `shoal compose cp`.

    Exits with the command's exit code.
    """
    flags = read_options(_OneOffFlags, params)
    if flags.publish and flags.service_ports:
        raise click.UsageError("--publish and --service-ports are mutually exclusive")
    streams = AttachOptions(
        flags.interactive and not flags.detach, should_allocate_tty(read_options(TerminalFlags, params))
    )
    project, node = load_current_project(session, [name]), DeployTargetNode(session.client)
    announce_remote_target(session, "Stack", project.name)
    [name] = project.options.services
    for job in _list_required_jobs(project, name, flags):
        echo(f"Running job {job}, which {name} depends on", err=True)
        required = load_current_project(session, [job])
        defaults = _OneOffFlags(build=flags.build, yes=flags.yes)
        if code := _run_one_off(session, node, required, defaults, AttachOptions(stdin=False, tty=False)):
            raise CliError(f"job {job} exited with code {code}, so {name} was not run", code)
    if code := _run_one_off(session, node, project, flags, streams):
        raise SilentExit(code)


def _list_required_jobs(project: ComposeProject, name: str, flags: _OneOffFlags) -> list[str]:
    """Return the jobs to run before `name`. Raises CliError if one of them, or `name`, must not be run manually."""
    if name not in project.compose.jobs:
        return []
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        return list_jobs_to_run(project.compose.jobs, name, with_dependencies=not flags.no_deps)[:-1]


def _run_one_off(
    session: CliSession, node: DeployTargetNode, project: ComposeProject, flags: _OneOffFlags, streams: AttachOptions
) -> int:
    """Run the project's selected service once. Return its exit code, or 0 once it has started in the background."""
    [name] = project.options.services
    project = project._replace(keeps_deployed_files=True, is_confirmed=flags.yes)
    one_off = _with_overrides(project, name, flags, streams)
    if flags.pull:  # not for the dependencies, which a different policy would restart
        one_off = override_pull_policy(one_off, _effective_pull_policy(node, flags.pull))
    one_off, copied_paths = _resolve_volume_options(node, one_off, name, flags.volume)
    if copied_paths and flags.detach:
        raise CliError(
            f"cannot use {copied_paths[0].source} with --detach: the command may run on another machine, so this client has to "
            "copy the files. Omit --detach, or use a named volume"
        )
    files = OneOffFiles(session.client, copied_paths)

    project = project._replace(only=[name]) if flags.no_deps else project
    plan = _deploy(node, project, one_off, flags)
    print_plan_notes(plan)
    job = next(step["Name"] for step in plan["Steps"] if step["Kind"] == "service")
    if not flags.detach:
        return run_attached_one_off(session.client, job, streams, files)
    wait_for_one_off_task(session.client, job, "running", "complete")
    print(job)
    return 0


def _deploy(node: DeployTargetNode, project: ComposeProject, one_off: ComposeProject, flags: _OneOffFlags) -> Plan:
    """Start the dependencies and the command, after one question. `one_off` is the project with the command line applied."""
    options: dict[str, bool | str] = {
        "detach": flags.detach,
        "use-aliases": flags.use_aliases,
        "name": flags.container_name,
    }
    images = MissingImagePlan(node, project, rebuild=flags.build, as_run=one_off._replace(only=project.only))
    command = Deploy(node, one_off, images, CommitOptions(one_off=options), mode=DeployMode.ONE_OFF)
    earlier_job = find_earlier_job(node.client, flags.container_name) if flags.container_name else ""
    names = [name for name in project.only if name not in one_off.only]
    dependencies = Dependencies(node, project._replace(only=names), images, command.confirmation) if names else None
    stale: list[Finding] = []

    def find_more() -> list[Finding]:
        findings = dependencies.check() if dependencies else []
        if not flags.build:
            stale.extend(check_stale_image(node, one_off, images.reused_images, command.is_behind_service))
        return [*findings, *stale]

    command.confirm(find_more, precedes_changes=bool(earlier_job or dependencies))
    if earlier_job:
        free_container_name(node.client, flags.container_name, earlier_job)
    if dependencies:
        dependencies.start()
    return with_notes(command.build_and_commit(), list_notes(stale))


def _with_overrides(project: ComposeProject, name: str, flags: _OneOffFlags, streams: AttachOptions) -> ComposeProject:
    """Return the project with only service `name` selected, and the command line applied to it."""
    service, where = dict(project.compose["services"][name]), f"services.{name}"
    available = _find_passable_variables(project, name) if flags.env or flags.env_from_file else {}
    with as_usage_error():
        variables = collect_environment(flags.env_from_file, flags.env, available)
        if flags.entrypoint is not None:
            service["entrypoint"] = shlex.split(flags.entrypoint)
            service.pop("command", None)
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        for key, parse, values in (
            ("environment", as_key_value_map, variables),
            ("labels", as_labels, flags.label),
        ):
            if values:
                service[key] = {**parse(service.get(key), f"{where}.{key}"), **parse([*values], f"{where}.{key}")}
    overrides = {"command": [*flags.words], "user": flags.user, "working_dir": flags.workdir}
    service |= {key: value for key, value in overrides.items() if value}
    service |= {"tty": streams.tty, "stdin_open": streams.stdin}
    for key, capabilities in (("cap_add", flags.cap_add), ("cap_drop", flags.cap_drop)):
        if capabilities:
            service[key] = [*(service.get(key) or ()), *capabilities]
    if not flags.service_ports:
        service["ports"] = [*flags.publish]
    if flags.no_deps:
        service = {key: value for key, value in service.items() if key not in ("depends_on", "links")}
    compose = project.compose.with_services({**project.compose["services"], name: service})
    return project._replace(compose=compose, only=[name])


def _find_passable_variables(project: ComposeProject, name: str) -> dict[str, str]:
    """Return the values for `-e NAME`. Unlike in Compose, only the shell replaces one of the service's own, which scripts rely on."""
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        own = resolve_environment(name, project.compose)
    return {key: value for key, value in project.compose.env.items() if key not in own} | {**os.environ}


def _effective_pull_policy(node: DeployTargetNode, policy: str) -> str:
    """Let other nodes pull despite "never". Scripts pass it after `compose pull`, which reaches only the connected node."""
    return "missing" if policy == "never" and not node.is_only_node else policy


def _resolve_volume_options(
    node: DeployTargetNode, project: ComposeProject, name: str, options: Sequence[str]
) -> tuple[ComposeProject, list[CopiedPath]]:
    """Return the project with the `-v` options applied to service `name`, and the local paths that its container needs a copy of."""
    if not options:
        return project, []
    compose = project.compose
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, compose):
        is_remote = not node.sees_project_files(compose) or node.receives_project_paths(project.name, compose)
        is_pinned = bool(first_relative_bind_source(name, compose)) and not may_have_files_elsewhere(name, compose)
        is_bound_to_node = node.is_only_node or is_pinned
        mounts = RunMounts(project, name, runs_here=is_bound_to_node and not is_remote)
        mounts.add_all(options)
    for note in mounts.notes:
        echo(note, err=True)

    service = {**compose["services"][name], "volumes": mounts.mounts}
    if any(path.is_writable for path in mounts.copies):
        service["labels"] = {**as_labels(service.get("labels"), f"services.{name}.labels"), COPIES_FILES_LABEL: "true"}
    compose = compose.with_sections(services={**compose["services"], name: service}, volumes=mounts.volumes)
    return project._replace(compose=compose), mounts.copies
