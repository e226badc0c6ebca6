"""Implements `shoal up` and `shoal plan`, which work the same on one machine and on a cluster."""

from __future__ import annotations

import json
import math
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from cli.api.client import DaemonClient
from cli.api.errors import EXIT_INTERRUPTED, CliError, SilentExit
from cli.compose.find import ComposeProject, ProjectLoader, find_service_key
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.typed import read_options
from cli.session import CliSession
from cli.show.status_area import StatusLines
from cli.stack.build.flags import BuildFlags
from cli.stack.build.prepare import build_images_and_deployment
from cli.stack.checkout.server_env import ServerEnvFiles
from cli.stack.checkout.source import read_checkout_source
from cli.stack.checkout.variables import find_variable_sources
from cli.stack.checks.database_ports import confirm_new_database_ports, warn_about_database_ports
from cli.stack.checks.deploy_checks import confirm_project_origin, load_and_announce_project
from cli.stack.commit.compose_import import (
    add_import_steps,
    confirm_import,
    follow_import,
    format_unaccepted_differences,
    has_active_import,
)
from cli.stack.commit.moved_tags import deploy_confirming_moved_tags
from cli.stack.commit.plan import format_deploy_plan, format_variable_sources, print_plan_notes
from cli.stack.commit.plan_masking import mask_plan_values, show_values_option
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.deployed.prefetch import prefetch_deploy_state
from cli.stack.down.teardown import remove_stack
from cli.stack.options import (
    origin_yes_option,
    project_options,
    project_options_from,
    remove_orphans_option,
    service_options,
)
from cli.stack.up_flags import (
    PULL_POLICIES,
    deploy_project,
    override_pull_policy,
    recreate_unchanged_tasks,
    select_without_dependencies,
    stop_after_exit,
)
from cli.stack.up_options import UpOptions, parse_import_choice
from cli.stack.watch.addresses import print_service_addresses
from cli.stack.watch.attached import (
    EARLY_LOGS_TIMEOUT,
    find_services_to_stop,
    shows_logs_early,
    stop_interrupted_services,
)
from cli.stack.watch.failure_report import format_failure_report
from cli.stack.watch.monitor import SHORT_MONITOR_PERIOD, DeployFailed, DeploymentMonitor
from cli.stack.watch.status import report_release, warn_once_started
from common.compose.import_choice import IMPORT_PROJECT

if TYPE_CHECKING:
    from cli.develop.session import FileWatchSession
    from cli.stack.watch.logs import StackLogs
    from common.responses.plans import Plan


EXIT_CHANGES_PENDING = 2  # returned by `shoal plan` if anything would change

_import_option = click.option(
    "--import",
    "import_project",
    is_flag=True,
    help="Take over the project and its data from Docker Compose on a node; --yes accepts any differences",
)
_start_empty_option = click.option(
    "--start-empty", is_flag=True, help="Deploy without the data that Docker Compose has for the project"
)


class _Deployed(NamedTuple):
    """Describes a deployment that the cluster has accepted. Its tasks may not have started yet."""

    node: DeployTargetNode
    project: ComposeProject
    plan: Plan
    lines: StatusLines
    started_at: float


@click.command(
    cls=ShoalCommand,
    usage="[SERVICE...]",
    examples=[
        "shoal up",
        "shoal up -d --wait",
        "shoal up --watch",
        "shoal up --scale web=3 web",
        "shoal up -f compose.yaml -f compose.production.yaml -p shop --dry-run",
    ],
)
@project_options
@service_options
@click.option("--build", is_flag=True, help="Build images even if they are unchanged or published")
@click.option("--no-build", is_flag=True, help="Do not build; use published or previously built images")
@click.option("--no-deps", is_flag=True, help="Do not deploy the dependencies of the named services")
@click.option("--pull", type=click.Choice(PULL_POLICIES), help="Override the pull_policy of the services")
@click.option("--quiet-pull", is_flag=True, expose_value=False, help="Accepted for compatibility: nodes pull silently")
@click.option("--force-recreate", is_flag=True, help="Replace tasks even if nothing has changed")
@click.option("--no-recreate", is_flag=True, help="Do not change services that are already deployed; only start them")
@click.option("--no-start", is_flag=True, help="Deploy services without starting them")
@click.option("--abort-on-container-exit", is_flag=True, help="Stop all services when one of them exits")
@click.option(
    "--exit-code-from",
    default="",
    metavar="SERVICE",
    help="Stop all services when this one exits, and use its exit code",
)
@click.option(
    "-t", "--timeout", type=int, metavar="SECONDS", help="With --abort-on-container-exit, kill tasks after this time"
)
@remove_orphans_option
@click.option("-V", "--renew-anon-volumes", is_flag=True, help="Recreate the anonymous volumes of replaced tasks")
@_import_option
@_start_empty_option
@click.option("-d", "--detach", is_flag=True, help="Run in the background without following the logs")
@click.option("--wait", is_flag=True, help="Wait for all services to converge, without following the logs")
@click.option(
    "--wait-timeout",
    type=int,
    default=0,
    metavar="SECONDS",
    help="Fail if the services do not converge within this time",
)
@click.option("--rm", is_flag=True, help="Remove the stack on Ctrl-C")
@click.option("--dry-run", is_flag=True, help="Only show what would change")
@click.option("--json", "as_json", is_flag=True, help="Print the plan as JSON instead of showing progress")
@show_values_option
@click.option("-w", "--watch", is_flag=True, help="Watch files and apply the develop.watch rules when they change")
@origin_yes_option
@click.pass_obj
def up(session: CliSession, /, **given: Any) -> None:
    """Builds the images, pushes them to the cluster's registry, deploys the stack and follows its logs.

    Anything that is no longer in the file is removed. Ctrl-C leaves the stack running. On a development node, orphans stay and
    Ctrl-C stops the services. If you name services, only they and their dependencies are changed.
    """
    options = read_options(UpOptions, given)
    options.reject_conflicts()
    loader = ProjectLoader(project_options_from(session, given))
    client = session.client
    node = DeployTargetNode(client)
    with prefetch_deploy_state(node, loader):
        server_env = ServerEnvFiles(client, loader) if options.import_project else None
        project = load_and_announce_project(session, loader, server_env)
        watched_service = find_service_key(project.compose, options.exit_code_from)
        options = options._replace(names=tuple(project.options.services), exit_code_from=watched_service)
        options.warn_about_ignored()
        project = _apply_options(client, project, options)
        confirm_project_origin(node, project)
        if options.dry_run:
            preview = _compute_plan(node, project, options.build_flags)
            _print_plan(preview, project, as_json=options.as_json, show_values=options.show_values)
            return

        confirm_new_database_ports(client, project, yes=options.yes)
        accepted: list[str] = []
        if server_env:
            if has_active_import(client, project.name):
                follow_import(client, project.name)
                return
            accepted = _preview_import(node, project, options)
            server_env.store()

        watcher = _create_watch_session(session, project, builds=not options.no_build) if options.watch else None
        deployed = _build_and_deploy(node, project, options, accepted)

    if options.import_project:
        deployed.lines.finish()
        follow_import(client, project.name)
        deployed = deployed._replace(lines=StatusLines(_selected_services(project), quiet=options.as_json))

    if options.no_start:
        deployed.lines.finish()
    elif options.returns_once_started:
        _wait_until_started(client, deployed, options)
    else:
        _run_in_foreground(client, deployed, options, watcher)


def _apply_options(client: DaemonClient, project: ComposeProject, options: UpOptions) -> ComposeProject:
    """Return the project as the options modify it. Raises CliError if --exit-code-from names none of its services."""
    project = project._replace(import_choice=options.import_choice, is_confirmed=options.yes or options.dry_run)
    if options.remove_orphans:
        project = project._replace(keep_orphans=False, remove_orphans=True)
    if options.no_deps and options.names:
        project = select_without_dependencies(client, project, options.names)
    if options.pull:
        project = override_pull_policy(project, options.pull)

    services = _selected_services(project)
    if options.exit_code_from and options.exit_code_from not in services:
        raise CliError(
            f"--exit-code-from: no such service: {options.exit_code_from} (available: {', '.join(services)})"
        )
    return project


def _preview_import(node: DeployTargetNode, project: ComposeProject, options: UpOptions) -> list[str]:
    """Show the plan, and return the differences that the user accepts."""
    preview = _compute_plan(node, project, options.build_flags)
    if not options.as_json:
        _print_plan(preview, project, as_json=False, show_values=False)
        sys.stdout.flush()
    return confirm_import(preview, yes=options.yes, can_prompt=not options.as_json)


def _selected_services(project: ComposeProject) -> list[str]:
    return list(project.only or project.compose["services"])


def _build_and_deploy(
    node: DeployTargetNode, project: ComposeProject, options: UpOptions, accepted_differences: list[str]
) -> _Deployed:
    services = _selected_services(project)
    lines = StatusLines(services, quiet=options.as_json)
    started_at = time.time()
    source = read_checkout_source(project.compose.directory)  # the user may commit during the build

    body = {
        **build_images_and_deployment(node, project, lines, options.build_flags),
        "Source": source,
        "RenewVolumes": options.renew_anon_volumes,
    }
    if accepted_differences:
        body["AcceptedDifferences"] = accepted_differences
    if options.force_recreate:
        body["Recreate"] = [*(options.names or services)]
    deploy = partial(deploy_project, node, project, no_recreate=options.no_recreate, no_start=options.no_start)
    plan = deploy_confirming_moved_tags(deploy, body, yes=options.yes)
    if options.force_recreate:
        recreate_unchanged_tasks(node.client, plan, options.names or services)

    if options.as_json or not options.import_project:  # the preview of an import has shown them
        print_plan_notes(plan)
    if options.as_json:
        _print_plan(plan, project, as_json=True, show_values=options.show_values)
    return _Deployed(node, project, plan, lines, started_at)


def _wait_until_started(client: DaemonClient, deployed: _Deployed, options: UpOptions) -> None:
    monitor = DeploymentMonitor(client, deployed.plan)
    with _explaining_failure(client):
        monitor.wait_until_started(deployed.lines)

    if not options.as_json:
        _print_addresses(deployed, include_empty=True)
    report_release(client, deployed.project.name, monitor.service_names)


def _run_in_foreground(
    client: DaemonClient, deployed: _Deployed, options: UpOptions, watcher: FileWatchSession | None
) -> None:
    try:
        if watcher:
            _print_addresses(deployed)
            _follow_logs_in_background(client, deployed)
            watcher.run(deployed.plan)
        elif options.stops_on_exit:
            _follow_logs_in_background(client, deployed)
            raise SilentExit(stop_after_exit(client, deployed.plan, options.exit_code_from, options.timeout))
        elif options.follows_logs:
            _wait_and_follow_logs(client, deployed, options)
        else:
            _wait_until_converged(client, deployed, options)
    except KeyboardInterrupt:
        deployed.lines.finish()
        _handle_interrupt(client, deployed, options)
        raise SilentExit(EXIT_INTERRUPTED) from None


def _wait_and_follow_logs(client: DaemonClient, deployed: _Deployed, options: UpOptions) -> None:
    is_early = shows_logs_early(client, deployed.plan)
    timeout = EARLY_LOGS_TIMEOUT if is_early else options.wait_timeout
    monitor = wait_for_stack(client, deployed.plan, deployed.lines, timeout=timeout, strict=False)
    _print_addresses(deployed)
    warn_once_started(client, deployed.project.name, () if is_early else monitor.service_names)
    _create_stack_logs(client, deployed).follow(monitor)


def _wait_until_converged(client: DaemonClient, deployed: _Deployed, options: UpOptions) -> None:
    monitor = wait_for_stack(client, deployed.plan, deployed.lines, timeout=options.wait_timeout)
    if not options.as_json:
        _print_addresses(deployed)
    report_release(client, deployed.project.name, monitor.service_names)


def _follow_logs_in_background(client: DaemonClient, deployed: _Deployed) -> None:
    logs = _create_stack_logs(client, deployed)
    logs.follow_in_background(DeploymentMonitor(client, deployed.plan))
    warn_once_started(client, deployed.project.name, names=())  # the services may still be starting


def _create_stack_logs(client: DaemonClient, deployed: _Deployed) -> StackLogs:
    from cli.stack.watch.logs import StackLogs  # importing it first would delay the deploy

    return StackLogs(client, deployed.project.name, deployed.started_at)


def _print_addresses(deployed: _Deployed, *, include_empty: bool = False) -> None:
    project = deployed.project
    print_service_addresses(deployed.node, project.name, _selected_services(project), include_empty=include_empty)


def _handle_interrupt(client: DaemonClient, deployed: _Deployed, options: UpOptions) -> None:
    project = deployed.project
    if options.rm:
        remove_stack(client, project.name, scope=_removal_scope(project))
    elif options.follows_logs and (services := find_services_to_stop(client, deployed.plan)):
        stop_interrupted_services(client, project.name, services)
    else:
        echo(f"\nStack {project.name} is still running. Run `shoal down -p {project.name}` to remove it.", err=True)


def _removal_scope(project: ComposeProject) -> dict[str, str]:
    """Limit `up --rm` to the services that were deployed from this directory."""
    services = ",".join(project.compose["services"])
    return {"directory": project.files.directory, "services": services} if project.keep_orphans else {}


def _create_watch_session(session: CliSession, project: ComposeProject, *, builds: bool) -> FileWatchSession:
    from cli.develop.session import create_watch_session

    return create_watch_session(session, project, builds=builds)


def wait_for_stack(
    client: DaemonClient, plan: Plan, lines: StatusLines, *, timeout: int = 0, strict: bool = True
) -> DeploymentMonitor:
    """Wait for a deployment's services to converge.

    Raises CliError if an update fails or, with `strict`, if any service does. Without `strict`, new tasks are monitored only
    briefly, because their logs are shown next.
    """
    monitor = DeploymentMonitor(client, plan, max_monitor_period=math.inf if strict else SHORT_MONITOR_PERIOD)
    with _explaining_failure(client):
        monitor.wait_until_converged(lines, timeout=timeout, strict=strict)
    return monitor


@contextmanager
def _explaining_failure(client: DaemonClient) -> Iterator[None]:
    try:
        yield
    except DeployFailed as failed:
        raise CliError(format_failure_report(client, failed)) from None


@click.command(
    cls=ShoalCommand,
    usage="[SERVICE...]",
    examples=["shoal plan", "shoal plan --json", "shoal plan; [ $? = 2 ] && echo 'shoal up would change something'"],
)
@project_options
@service_options
@_import_option
@_start_empty_option
@click.option("--json", "as_json", is_flag=True, help="Print the plan as JSON")
@show_values_option
@click.pass_obj
def plan(
    session: CliSession, /, as_json: bool, show_values: bool, import_project: bool, start_empty: bool, **given: Any
) -> None:
    """Does not build or change anything. Exits with 2 if there are pending changes."""
    import_choice = parse_import_choice(import_project=import_project, start_empty=start_empty)
    loader = ProjectLoader(project_options_from(session, given))
    node = DeployTargetNode(session.client)
    with prefetch_deploy_state(node, loader):
        server_env = ServerEnvFiles(session.client, loader) if import_project else None
        project = load_and_announce_project(session, loader, server_env)._replace(import_choice=import_choice)
        confirm_project_origin(node, project._replace(is_confirmed=True))
        result = _compute_plan(node, project, BuildFlags())
    _print_plan(result, project, as_json=as_json, show_values=show_values)
    if result["Changed"]:
        raise SilentExit(EXIT_CHANGES_PENDING)


def _compute_plan(node: DeployTargetNode, project: ComposeProject, flags: BuildFlags) -> Plan:
    from cli.stack.build.image_sources import plan_without_building

    plan = plan_without_building(node, project, flags)
    warn_about_database_ports(node.client, project)
    if project.import_choice == IMPORT_PROJECT:
        plan = add_import_steps(node.client, project, plan)
    if sources := find_variable_sources(project):
        plan["Variables"] = sources
    return plan


def _print_plan(plan: Plan, project: ComposeProject, *, as_json: bool, show_values: bool) -> None:
    if not show_values:
        plan = mask_plan_values(plan, project.compose.variables.stored.values.values())
    if as_json:
        print(json.dumps(plan, indent=2, ensure_ascii=False))
        return
    print_plan_notes(plan)
    print(*format_variable_sources(plan), *format_deploy_plan(plan), *format_unaccepted_differences(plan), sep="\n")
