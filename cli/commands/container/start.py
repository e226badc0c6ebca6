"""Implements `shoal start`."""

from __future__ import annotations

from cli.api.client import Client
from cli.api.errors import ApiError, SilentExit
from cli.api.urls import object_path
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import names_argument
from cli.names.containers import resolve_name
from cli.run.session import ContainerAttachment
from cli.run.session import start_container_by_id as start_container
from cli.session import Session
from cli.show.objects import for_each_name
from cli.terminal.attached import AttachOptions
from cli.terminal.tty import check_terminal

TYPE_CHECKING = False
if TYPE_CHECKING:
    from cli.names.services import ServiceMatch


@command(
    usage="CONTAINER|SERVICE|STACK...", examples=["shoal start web db", "shoal start shop_web", "shoal start -ai shell"]
)
@grammar.option("-a", "--attach", is_flag=True, help="Attach STDOUT and STDERR, and forward signals")
@grammar.option("--detach-keys", default="", help="Key sequence for detaching")
@grammar.option("-i", "--interactive", is_flag=True, help="Attach STDIN")
@names_argument("CONTAINER|SERVICE|STACK")
@grammar.pass_session
def start(session: Session, attach: bool, detach_keys: str, interactive: bool, names: tuple[str, ...]) -> None:
    if not (attach or interactive):
        for_each_name(names, lambda n: _start_by_name(session.client, n))
        return
    if len(names) > 1:
        raise grammar.UsageError("you cannot start and attach multiple containers at once")
    container = session.client.get(object_path("containers", names[0], "json"))
    config = container["Config"]
    streams = AttachOptions(interactive and bool(config.get("OpenStdin")), bool(config.get("Tty")), detach_keys)
    check_terminal(streams.stdin, streams.tty)
    auto_remove = bool(container["HostConfig"].get("AutoRemove"))
    raise SilentExit(ContainerAttachment(session.client, container["Id"], streams).run(auto_remove=auto_remove))


def _start_by_name(client: Client, name: str) -> None:
    """Start a container, service or stack. A task never runs twice, so naming an exited task starts its service instead."""

    def start_services(match: ServiceMatch) -> None:
        from cli.names.actions import start_and_wait

        start_and_wait(client, match.services)

    try:
        resolve_name(client, name, lambda n: start_container(client, n), start_services)
    except ApiError as error:
        from cli.names.services import resolve_service_or_stack

        service, _, slot = name.partition(".")
        if error.status != 404 or not slot.isdigit():
            raise
        # regardless of which node has the container
        start_services(resolve_service_or_stack(client, service, ApiError(404, f"No such container: {name}")))
