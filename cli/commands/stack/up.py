"""Implements `shoal up` and `shoal plan`, which work the same on one machine and on a cluster."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from cli.api.client import DaemonClient
from cli.api.errors import EXIT_INTERRUPTED, CliError, SilentExit
from cli.compose.find import ComposeProject, ProjectLoader, find_service_key
from cli.consent import yes_option
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.typed import read_options
from cli.session import CliSession
from cli.show.status_area import StatusLines
from cli.stack.build.flags import BuildFlags
from cli.stack.build.prepare import plan_images
from cli.stack.checkout.command_files import describe_project_files
from cli.stack.checkout.variables import find_variable_sources
from cli.stack.checks.finding import Finding
from cli.stack.commit.commit import CommitOptions
from cli.stack.commit.compose_import import (
    add_import_steps,
    follow_import,
    format_unaccepted_differences,
    has_active_import,
    list_unaccepted_differences,
    review_import,
)
from cli.stack.commit.plan import format_deploy_plan, format_variable_sources, print_plan_notes
from cli.stack.commit.plan_masking import mask_plan_values, show_values_option
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.deployed.prefetch import prefetch_deploy_state
from cli.stack.load import load_and_announce_project, open_server_env
from cli.stack.options import (
    project_options,
    project_options_from,
    remove_orphans_option,
    service_options,
)
from cli.stack.pipeline import Deploy
from cli.stack.previews import print_preview_summary
from cli.stack.up_flags import (
    PULL_POLICIES,
    override_pull_policy,
    select_without_dependencies,
)
from cli.stack.up_options import UpOptions, parse_import_choice
from cli.stack.watch.addresses import print_service_addresses
from cli.stack.watch.attached import (
    EARLY_LOGS_TIMEOUT,
    Attachment,
    choose_attachment,
    find_services_to_stop,
    shows_logs_early,
    stop_interrupted_services,
)
from cli.stack.watch.broken_routes import require_working_routes
from cli.stack.watch.monitor import DeploymentMonitor
from cli.stack.watch.status import report_release, warn_once_started
from cli.stack.watch.wait import explaining_failure, wait_for_stack
from common.compose.import_choice import IMPORT_PROJECT

if TYPE_CHECKING:
    from cli.develop.session import FileWatchSession
    from cli.names.services import Service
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


def _reject_menu(ctx: click.Context, param: click.Parameter, value: bool) -> None:
    """Scripts pass --menu=false."""
    if value:
        from cli.compose.unsupported import describe_unsupported

        raise click.BadOptionUsage("--menu", describe_unsupported("shoal compose up", "--menu"))


class _Deployed(NamedTuple):
    """Describes a deployment that the cluster has accepted. Its tasks may not have started yet."""

    node: DeployTargetNode
    project: ComposeProject
    plan: Plan
    lines: StatusLines
    started_at: float
    attachment: Attachment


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
@click.option("--quiet-build", is_flag=True, help="Do not show the progress of builds")
@click.option("--no-deps", is_flag=True, help="Do not deploy the dependencies of the named services")
@click.option("--pull", type=click.Choice(PULL_POLICIES), help="Override the pull_policy of the services")
@click.option("--quiet-pull", is_flag=True, expose_value=False, help="Accepted for compatibility: nodes pull silently")
@click.option("--force-recreate", is_flag=True, help="Replace tasks even if nothing has changed")
@click.option("--always-recreate-deps", is_flag=True, help="Replace the tasks of the named services' dependencies")
@click.option("--no-recreate", is_flag=True, help="Do not change services that are already deployed; only start them")
@click.option("--no-start", is_flag=True, help="Deploy services without starting them")
@click.option("--abort-on-container-exit", is_flag=True, help="Stop all services when one of them exits")
@click.option("--abort-on-container-failure", is_flag=True, help="Stop all services when one of them fails")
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
@click.option("--attach", multiple=True, metavar="SERVICE", help="Only follow the logs of this service")
@click.option("--no-attach", multiple=True, metavar="SERVICE", help="Do not follow the logs of this service")
@click.option("--attach-dependencies", is_flag=True, help="Also follow the dependencies' logs on a development node")
@click.option("--no-color", is_flag=True, help="Do not use colors")
@click.option("--no-log-prefix", is_flag=True, help="Do not prefix log lines with the task's name")
@click.option("--timestamps", is_flag=True, help="Show the timestamps of log lines")
@click.option("--menu", is_flag=True, hidden=True, callback=_reject_menu, expose_value=False, help="Must be false")
@click.option("--rm", is_flag=True, help="Remove the stack on Ctrl-C")
@click.option("--dry-run", is_flag=True, help="Only show what would change")
@click.option("--json", "as_json", is_flag=True, help="Print the plan as JSON instead of showing progress")
@show_values_option
@click.option("-w", "--watch", is_flag=True, help="Watch files and apply the develop.watch rules when they change")
@yes_option
@click.pass_obj
def up(session: CliSession, /, **given: Any) -> None:
    """Builds the images, pushes them to the cluster's registry, deploys the stack and follows its logs.

    Anything that is no longer in the file is removed. Ctrl-C leaves the stack running. On a development node, orphans stay and
    Ctrl-C stops the services. If you name services, only they and their dependencies are changed, and the command returns
    once the named ones have exited. On a development node, the dependencies are neither followed nor stopped.
    """
    options = read_options(UpOptions, given)
    if session.is_dry_run:
        options = options._replace(dry_run=True)
    options.reject_conflicts()
    if options.no_color:
        os.environ["NO_COLOR"] = "1"
    loader = ProjectLoader(project_options_from(session, given))
    client = session.client
    node = DeployTargetNode(client)
    with prefetch_deploy_state(node, loader):
        server_env = open_server_env(client, loader) if options.import_project else None
        project = load_and_announce_project(session, loader, server_env)
        watched_service = find_service_key(project.compose, options.exit_code_from)
        options = options._replace(names=tuple(project.options.services), exit_code_from=watched_service)
        options.warn_about_ignored()
        project = _apply_options(client, project, options)
        if options.dry_run:
            plan = _compute_plan(node, project, options.build_flags)
            _print_plan(plan, project, as_json=options.as_json, show_values=options.show_values)
            return
        if server_env and has_active_import(client, project.name):
            follow_import(client, project.name)
            return

        lines = StatusLines(_selected_services(project), quiet=options.as_json)
        build_lines = StatusLines(_selected_services(project), quiet=True) if options.quiet_build else lines
        attachment = choose_attachment(node, project, options)
        images = plan_images(node, project, build_lines, options.build_flags)
        deploy = Deploy(node, project, images, _choose_commit_options(project, options))
        fields = _confirm(session, deploy, project, options)
        if server_env:
            server_env.store()

        watcher = _create_watch_session(session, project, builds=not options.no_build) if options.watch else None
        started_at = time.time()
        plan = deploy.build_and_commit(fields)
        deployed = _Deployed(node, project, plan, lines, started_at, attachment)
        _finish_commit(deployed, options)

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
    project = project._replace(keeps_deployed_services=options.no_recreate)
    if options.remove_orphans:
        project = project._replace(remove_orphans=True)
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


def _choose_commit_options(project: ComposeProject, options: UpOptions) -> CommitOptions:
    fields: dict[str, Any] = {"RenewVolumes": options.renew_anon_volumes}
    if recreated := options.select_recreated(_selected_services(project)):
        fields["Recreate"] = recreated
    return CommitOptions(fields, no_start=options.no_start)


def _confirm(session: CliSession, deploy: Deploy, project: ComposeProject, options: UpOptions) -> dict[str, Any]:
    """Confirm the deploy together with its import or watch. Return the fields that record what the user has accepted."""
    accepted: dict[str, Any] = {}

    def review() -> list[Finding]:
        plan = _complete_plan(session.client, project, deploy.predict_plan())
        if not options.as_json:
            _print_plan(plan, project, as_json=False, show_values=False)
            sys.stdout.flush()
        if differences := list_unaccepted_differences(plan):
            accepted["AcceptedDifferences"] = differences
        return review_import(plan)

    if options.import_project:
        deploy.confirm(review)
        return accepted

    if options.watch:
        from cli.develop.session import confirm_watch_target

        confirm_watch_target(session, project)
    deploy.confirm()
    return accepted


def _selected_services(project: ComposeProject) -> list[str]:
    return list(project.only or project.compose["services"])


def _finish_commit(deployed: _Deployed, options: UpOptions) -> None:
    plan = deployed.plan
    if options.as_json or not options.import_project:  # the plan of an import has shown them
        print_plan_notes(plan)
    if options.as_json:
        _print_plan(plan, deployed.project, as_json=True, show_values=options.show_values)


def _wait_until_started(client: DaemonClient, deployed: _Deployed, options: UpOptions) -> None:
    monitor = DeploymentMonitor(client, deployed.plan)
    with explaining_failure(client):
        monitor.wait_until_started(deployed.lines)

    if not options.as_json:
        _print_addresses(deployed, monitor.services, started=monitor.reported_keys)
    report_release(client, deployed.project.name, monitor.service_names)


def _run_in_foreground(
    client: DaemonClient, deployed: _Deployed, options: UpOptions, watcher: FileWatchSession | None
) -> None:
    logs = None
    try:
        logs = _create_stack_logs(client, deployed) if options.follows_logs else None
        if logs is None:
            _wait_until_converged(client, deployed, options)
        elif watcher:
            _print_addresses(deployed)
            _follow_logs_in_background(client, deployed, logs)
            watcher.run(deployed.plan)
        elif options.stops_on_exit:
            _follow_logs_until_abort(client, deployed, options, logs)
        else:
            _wait_and_follow_logs(client, deployed, options, logs)
    except KeyboardInterrupt:
        deployed.lines.finish()
        _handle_interrupt(client, deployed, options, logs)
        raise SilentExit(EXIT_INTERRUPTED) from None


def _follow_logs_until_abort(client: DaemonClient, deployed: _Deployed, options: UpOptions, logs: StackLogs) -> None:
    from cli.stack.watch.abort import stop_after_exit

    _follow_logs_in_background(client, deployed, logs)
    try:
        code = stop_after_exit(client, deployed.plan, deployed.attachment, options)
    except CliError:
        logs.print_rest()
        raise
    logs.print_rest()
    raise SilentExit(code)


def _wait_and_follow_logs(client: DaemonClient, deployed: _Deployed, options: UpOptions, logs: StackLogs) -> None:
    is_early = shows_logs_early(client, deployed.plan)
    timeout = EARLY_LOGS_TIMEOUT if is_early else options.wait_timeout
    monitor = wait_for_stack(client, deployed.plan, deployed.lines, timeout=timeout, strict=False)
    _print_addresses(deployed)
    warn_once_started(client, deployed.project.name, () if is_early else monitor.service_names)
    logs.follow(monitor)


def _wait_until_converged(client: DaemonClient, deployed: _Deployed, options: UpOptions) -> None:
    waiting_since = client.clock.monotonic()
    monitor = wait_for_stack(client, deployed.plan, deployed.lines, timeout=options.wait_timeout)
    if not options.as_json:
        _print_addresses(deployed, monitor.services)
    if report_release(client, deployed.project.name, monitor.service_names):
        require_working_routes(client, deployed.project.name, waiting_since)


def _follow_logs_in_background(client: DaemonClient, deployed: _Deployed, logs: StackLogs) -> None:
    logs.follow_in_background(DeploymentMonitor(client, deployed.plan))
    warn_once_started(client, deployed.project.name, names=())  # the services may still be starting


def _create_stack_logs(client: DaemonClient, deployed: _Deployed) -> StackLogs:
    from cli.stack.watch.logs import StackLogs  # importing it first would delay the deploy

    return StackLogs(client, deployed.project.name, deployed.started_at, deployed.attachment)


def _print_addresses(deployed: _Deployed, listed: Sequence[Service] = (), *, started: Sequence[str] = ()) -> None:
    project = deployed.project
    host_network_users = [
        key for key, each in project.compose["services"].items() if each.get("network_mode") == "host"
    ]
    print_service_addresses(
        deployed.node,
        project.name,
        _selected_services(project),
        listed=listed,
        started=started,
        host_network_users=host_network_users,
    )
    print_preview_summary(deployed.node.client, project)


def _handle_interrupt(client: DaemonClient, deployed: _Deployed, options: UpOptions, logs: StackLogs | None) -> None:
    project = deployed.project
    if options.rm:
        _remove_project(client, deployed)
    elif options.follows_logs and (services := find_services_to_stop(client, deployed.plan, deployed.attachment)):
        stop_interrupted_services(client, services, is_named=bool(options.names))
        if logs:
            logs.print_rest()
    else:
        echo(f"\nStack {project.name} is still running. Run `shoal down -p {project.name}` to remove it.", err=True)


def _remove_project(client: DaemonClient, deployed: _Deployed) -> None:
    from cli.stack.down.teardown import remove_stack  # only --rm needs it

    project = deployed.project
    remove_stack(client, project.name, files=describe_project_files(project), selected=[*project.compose["services"]])


def _create_watch_session(session: CliSession, project: ComposeProject, *, builds: bool) -> FileWatchSession:
    from cli.develop.session import create_watch_session

    return create_watch_session(session, project, builds=builds)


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
        server_env = open_server_env(session.client, loader) if import_project else None
        project = load_and_announce_project(session, loader, server_env)._replace(import_choice=import_choice)
        result = _compute_plan(node, project._replace(is_confirmed=True), BuildFlags())
    _print_plan(result, project, as_json=as_json, show_values=show_values)
    if result["Changed"]:
        raise SilentExit(EXIT_CHANGES_PENDING)


def _compute_plan(node: DeployTargetNode, project: ComposeProject, flags: BuildFlags) -> Plan:
    deploy = Deploy(node, project, plan_images(node, project, StatusLines(()), flags))
    return _complete_plan(node.client, project, deploy.plan(resolves_images=flags.pull != "never"))


def _complete_plan(client: DaemonClient, project: ComposeProject, plan: Plan) -> Plan:
    if project.import_choice == IMPORT_PROJECT:
        plan = add_import_steps(client, project, plan)
    if sources := find_variable_sources(project):
        plan["Variables"] = sources
    return plan


def _print_plan(plan: Plan, project: ComposeProject, *, as_json: bool, show_values: bool) -> None:
    if not show_values:
        plan = mask_plan_values(plan, project.compose.variables.stored.private_values)
    if as_json:
        print(json.dumps(plan, indent=2, ensure_ascii=False))
        return
    print_plan_notes(plan)
    print(*format_variable_sources(plan), *format_deploy_plan(plan), *format_unaccepted_differences(plan), sep="\n")
