"""Prefixes log lines as Docker Compose does."""

from __future__ import annotations

from cli.api.client import DaemonClient
from cli.names.services import Service, compose_service_name
from cli.show.logs import SWARM_DETAIL_PREFIX, LogPrefixer
from cli.show.style import COLOR_PALETTE, colorize, should_use_color
from cli.show.tasks import IdToNameResolver


class ComposeLogPrefixer(LogPrefixer):
    """Builds prefixes such as "web.1" from compose service names. On a terminal, each service gets a color."""

    def __init__(self, client: DaemonClient, services: list[Service], stack: str = "") -> None:
        super().__init__(IdToNameResolver(client), task_ids=False, trunc=True)
        self._names.add_services(services)
        self._short_names = {service["Spec"]["Name"]: compose_service_name(service) for service in services}
        self._stack = stack
        self._colors: dict[str, str] = {}

    @property
    def has_prefixed_task_line(self) -> bool:
        """Whether any line came from a task. An error about an unreachable node does not."""
        return any(self._colors)

    def prefix(self, details: dict[str, str]) -> str:
        node = details.get(f"{SWARM_DETAIL_PREFIX}node.id", "")
        name = self._task_name(details, details.get(f"{SWARM_DETAIL_PREFIX}task.id", ""))
        service, dot, slot = name.rpartition(".") if "." in name else (name, "", "")
        if slot == node or not service:
            slot = self._names.node_name(node)
        short_name = self._short_names.get(service) or service.removeprefix(f"{self._stack}_")
        head = self.pad(short_name + dot + slot) + " |"
        color = self._colors.setdefault(service, COLOR_PALETTE[len(self._colors) % len(COLOR_PALETTE)])
        return (colorize(head, color) if should_use_color() else head) + " "
