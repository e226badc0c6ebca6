"""The templates of services: `{{.Service.Name}}` and its kin in hostnames, environment, mounts, secrets and configs."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any

from common.model import NodeDescription, Task

if TYPE_CHECKING:
    from common.template import Rules

TEMPLATE_COST_LIMIT = 10_000_000  # what all templates of a task may cost: a tenth of a second
# Earlier versions took names as a shell has them, and stored services may have them: {{env HOME}}, {{secret 'key'}}.
_LEGACY_ARGUMENT = re.compile(
    r"(\{\{-?\s*(?:index \.Service\.Labels|env|secret|config)\s+)(?:'([^'\"\\]*)'|([A-Za-z_][\w./-]*))(?=\s*(?:-\s*)?\}\})"
)


class TemplateContext:
    """What the templates of a task may speak of."""

    def __init__(self, fields: Mapping[str, Any], functions: Mapping[str, Callable[[str], str]]) -> None:
        self._fields = fields
        self._functions = functions

    def expand(self, text: str) -> str:
        """Braces that are never closed stay. Raises InvalidArgument."""
        head, closed, rest = text.rpartition("}}")
        if "{{" not in head:
            return text
        if "{{" in rest:
            return self.expand(head + closed) + rest
        from common.template import Template  # most tasks have none

        return Template(_LEGACY_ARGUMENT.sub(r'\1"\2\3"', text), self._rules).render(self._fields)

    @cached_property
    def _rules(self) -> Rules:
        from common.template import GO_FUNCTIONS, Rules
        from common.template.functions import join

        return Rules({**GO_FUNCTIONS, "join": join, **self._functions}, TEMPLATE_COST_LIMIT, strict=True)


def build_template_context(
    task: Task, node: NodeDescription, functions: Mapping[str, Callable[[str], str]] | None = None
) -> TemplateContext:
    """The context of one task on its node. `functions`: beyond those of all templates."""
    platform = {"Architecture": node.platform.architecture, "OS": node.platform.os}
    fields = {
        "Service": {"ID": task.service_id, "Name": service_name(task), "Labels": task.service_annotations or {}},
        "Node": {"ID": task.node_id, "Hostname": node.hostname, "Platform": platform},
        "Task": {"ID": task.id, "Name": task_name(task), "Slot": str(task.slot) if task.slot else task.node_id},
    }
    return TemplateContext(fields, functions or {})


def task_name(task: Task) -> str:
    """`service.slot.id`, with the node's id for the slot where the service is global: the container's name."""
    return task.name or f"{task.service_id}{_suffix(task)}"


def service_name(task: Task) -> str:
    return task_name(task).removesuffix(_suffix(task))


def _suffix(task: Task) -> str:
    return f".{task.slot or task.node_id}.{task.id}"
