"""Implements the container lifecycle commands: stop, restart, kill, pause, unpause, wait, rename and rm.

Only services need the compose parser, so it is imported on demand.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import stop_timeout_option
from cli.names.actions import kill_tasks, restart_services_in_order, stop_services_and_wait, wait_task_exit_codes
from cli.names.arguments import name_argument, names_argument
from cli.names.containers import run_on_container_or_services, running_tasks, task_container_id
from cli.names.services import Service, ServiceOrStackMatch, service_stack_name
from cli.session import CliSession
from cli.show.objects import for_each_name, remove_each
from cli.stack.arguments import project_targets_argument, targets_argument
from cli.stack.confirm.announce import announce_remote_target
from common.compose.labels import STACK_LABEL
from common.compose.service_names import CONTAINER_NUMBER_LABEL

if TYPE_CHECKING:
    from cli.stack.service_selection import ServiceSelector

_signal_option = click.option("-s", "--signal", help="Signal to send, instead of the container's stop signal")


def _for_each_target(
    client: DaemonClient,
    names: tuple[str, ...],
    on_container: Callable[[str], Any],
    on_services: Callable[[list[Service]], Any],
    describe: Callable[[str], str] | None = str,
) -> None:
    """For each name, call `on_container` if it is a container, or `on_services` if it is a service or stack."""
    for_each_name(
        names,
        lambda name: run_on_container_or_services(
            client, name, on_container, lambda match: on_services(match.services)
        ),
        describe,
    )


def apply_to_current_project(session: CliSession, action: Callable[[ServiceSelector], Any]) -> None:
    """Apply `action` to the project in the current directory, and print its name."""
    from cli.stack.current import create_selector, match_current_project

    match = match_current_project(session, "CONTAINER|SERVICE|STACK")
    announce_remote_target(session, "Stack", match.stack)
    action(create_selector(session))
    print(match.stack)


def _select_restart_dependents(session: CliSession, services: list[Service]) -> Iterator[Service]:
    from cli.compose.find import ComposeProjectOptions, ProjectLoader
    from cli.stack.service_selection import ServiceSelector

    for stack in set(map(service_stack_name, services)) - {""}:
        listed = session.client.get("/services", filters={"label": [f"{STACK_LABEL}={stack}"]})
        loader = ProjectLoader(ComposeProjectOptions(name=stack))
        yield from ServiceSelector(session.client, stack, loader, listed).select_restart_dependents(services)


def select_matched_to_start(client: DaemonClient, match: ServiceOrStackMatch) -> list[Service]:
    """Return the named service, or those that the named stack starts with the profiles of its last deploy."""
    if not match.stack:
        return match.services
    from cli.compose.find import ComposeProjectOptions, ProjectLoader
    from cli.stack.service_selection import ServiceSelector

    loader = ProjectLoader(ComposeProjectOptions(name=match.stack))
    return ServiceSelector(client, match.stack, loader, match.services).select_to_start()


@click.command(
    cls=ShoalCommand,
    usage="[CONTAINER|SERVICE|STACK...]",
    examples=["shoal stop web", "shoal stop -t 30 web db", "shoal stop shop_web"],
)
@_signal_option
@stop_timeout_option
@project_targets_argument
@click.pass_obj
def stop(session: CliSession, signal: str | None, timeout: int | None, names: tuple[str, ...]) -> None:
    """A stopped service has no tasks until it is started, updated or redeployed.

    A single container of a `shoal up` service stays stopped until it is started or its service is deployed. A Swarm service replaces
    it according to the restart policy. Without a name, stops the project in the current directory.
    """
    client = session.client

    def stop_services(services: list[Service], *, is_named: bool = False) -> None:
        if signal:
            raise CliError("--signal applies only to containers: a service uses its configured stop signal")
        stop_services_and_wait(client, services, timeout, is_named=is_named)

    def stop_match(match: ServiceOrStackMatch) -> None:
        stop_services(match.services, is_named=not match.stack)

    def stop_container(name: str) -> None:
        service = _find_swarm_service(client, name) if name.rpartition(".")[2].isdigit() else ""
        client.post(object_path("containers", name, "stop"), t=timeout, signal=signal)
        if service:
            hint = f"service {service} may replace this task: run `shoal stop {service}` to stop the service"
            echo(hint, err=True)

    if not names:
        apply_to_current_project(session, lambda selector: stop_services(selector.select_to_stop()))
    announce_remote_target(session, "Target", *names)
    for_each_name(names, lambda name: run_on_container_or_services(client, name, stop_container, stop_match))


def _find_swarm_service(client: DaemonClient, name: str) -> str:
    labels = client.get(object_path("containers", name, "json"))["Config"].get("Labels") or {}
    if CONTAINER_NUMBER_LABEL in labels:
        return ""  # it is from `shoal up`
    return str(labels.get("com.docker.swarm.service.name", ""))


@click.command(
    cls=ShoalCommand, usage="[CONTAINER|SERVICE|STACK...]", examples=["shoal restart web", "shoal restart shop"]
)
@_signal_option
@stop_timeout_option
@project_targets_argument
@click.pass_obj
def restart(session: CliSession, signal: str | None, timeout: int | None, names: tuple[str, ...]) -> None:
    """A service's tasks are restarted one at a time, each after the previous one is healthy. They keep their containers and files.

    Without a name, restarts the project in the current directory.
    """
    client = session.client

    def restart_services(services: list[Service], *, dependents: Iterable[Service] = ()) -> None:
        from cli.compose.find import ComposeProjectOptions
        from cli.stack.undeployed_files import warn_about_undeployed_files

        restart_services_in_order(client, services, timeout, signal, dependents=dependents)
        warn_about_undeployed_files(client, ComposeProjectOptions(), services)

    def restart_match(match: ServiceOrStackMatch) -> None:
        dependents = () if match.stack else _select_restart_dependents(session, match.services)
        restart_services(select_matched_to_start(client, match), dependents=dependents)

    def restart_container(name: str) -> None:
        client.post(object_path("containers", name, "restart"), t=timeout, signal=signal)

    if not names:
        apply_to_current_project(session, lambda selector: restart_services(selector.select_to_start()))
    announce_remote_target(session, "Target", *names)
    for_each_name(names, lambda name: run_on_container_or_services(client, name, restart_container, restart_match))


@click.command(
    cls=ShoalCommand, usage="CONTAINER|SERVICE|STACK...", examples=["shoal kill web", "shoal kill -s HUP web shop_web"]
)
@click.option("-s", "--signal", help="Signal to send (default KILL)")
@targets_argument()
@click.pass_obj
def kill(session: CliSession, signal: str | None, names: tuple[str, ...]) -> None:
    announce_remote_target(session, "Target", *names)
    client = session.client

    def kill_services(services: list[Service]) -> None:
        kill_tasks(client, [task for service in services for task in running_tasks(client, service)], signal)

    _for_each_target(
        client, names, lambda n: client.post(object_path("containers", n, "kill"), signal=signal), kill_services
    )


@click.command(cls=ShoalCommand, usage="CONTAINER|SERVICE|STACK...")
@targets_argument()
@click.pass_obj
def pause(session: CliSession, names: tuple[str, ...]) -> None:
    announce_remote_target(session, "Target", *names)
    _post_to_containers(session.client, names, "pause")


@click.command(cls=ShoalCommand, usage="CONTAINER|SERVICE|STACK...")
@targets_argument()
@click.pass_obj
def unpause(session: CliSession, names: tuple[str, ...]) -> None:
    announce_remote_target(session, "Target", *names)
    _post_to_containers(session.client, names, "unpause")


def _post_to_containers(client: DaemonClient, names: tuple[str, ...], action: str) -> None:

    def post_action(container: str) -> None:
        client.post(object_path("containers", container, action))

    def post_to_tasks(services: list[Service]) -> None:
        for service in services:
            for task in running_tasks(client, service):
                post_action(task_container_id(task))

    _for_each_target(client, names, post_action, post_to_tasks)


@click.command(
    cls=ShoalCommand, usage="CONTAINER|SERVICE|STACK...", examples=["shoal wait web", "shoal wait shop_migrate"]
)
@targets_argument()
@click.pass_obj
def wait(session: CliSession, names: tuple[str, ...]) -> None:
    """For a service, prints one exit code per task, including tasks that have already exited."""
    client = session.client

    def wait_for_services(services: list[Service]) -> None:
        for code in wait_task_exit_codes(client, services):
            print(code, flush=True)

    def wait_for_container(name: str) -> None:
        print(client.post(object_path("containers", name, "wait"))["StatusCode"], flush=True)

    _for_each_target(client, names, wait_for_container, wait_for_services, None)


@click.command(cls=ShoalCommand, usage="CONTAINER NEW_NAME", examples=["shoal rename web front"])
@name_argument("CONTAINER")
@name_argument("NEW_NAME", "new_name")
@click.pass_obj
def rename(session: CliSession, name: str, new_name: str) -> None:
    announce_remote_target(session, "Target", name)
    session.client.post(object_path("containers", name, "rename"), name=new_name)


@click.command(
    cls=ShoalCommand, usage="CONTAINER [CONTAINER...]", examples=["shoal rm web", "shoal rm -f $(shoal ps -aq)"]
)
@click.option(
    "-f", "--force", is_flag=True, help="Kill running containers first; do not fail if a container does not exist"
)
@click.option("-v", "--volumes", is_flag=True, help="Remove the containers' anonymous volumes")
@names_argument("CONTAINER")
@click.pass_obj
def rm(session: CliSession, force: bool, volumes: bool, names: tuple[str, ...]) -> None:
    client = session.client

    def remove(name: str) -> None:
        def reject_service(match: ServiceOrStackMatch) -> None:
            full_name = match.stack or match.services[0]["Spec"]["Name"]
            hint = (
                f"a stack: run `shoal down -p {full_name}`"
                if match.stack
                else f"a service: run `shoal service rm {full_name}`"
            )
            raise ApiError(404, f"No such container: {name}. {name} is {hint} to remove it")

        run_on_container_or_services(
            client,
            name,
            lambda n: client.delete(object_path("containers", n.removeprefix("/")), force=force, v=volumes),
            reject_service,
        )

    announce_remote_target(session, "Target", *names)
    remove_each(names, remove, force)
