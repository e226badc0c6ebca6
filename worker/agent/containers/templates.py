"""Expands service templates, such as `{{.Service.Name}}`, in hostnames, environment variables, mounts, secrets and configs."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any

from common.compose.runtime_policy import runtime_policy
from common.errors import InvalidArgument
from common.model import NodeDescription, Task

if TYPE_CHECKING:
    from common.template import TemplateRules

TEMPLATE_ACTION = re.compile(r"\{\{(?!\{)(?:(?!\{\{|\}\}).)*\}\}", re.DOTALL)
SWARM_FIELD = re.compile(r"(?<![\w.)])\.(?:Service|Node|Task)\.")
TEMPLATE_COST_LIMIT = 10_000_000  # for all of a task's templates; about 0.1 seconds
# Earlier releases accepted shell-style arguments, which stored services may still use: {{env HOME}}, {{secret 'key'}}.
_LEGACY_ARGUMENT = re.compile(
    r"(\{\{-?\s*(?:index \.Service\.Labels|env|secret|config)\s+)(?:'([^'\"\\]*)'|([A-Za-z_][\w./-]*))(?=\s*(?:-\s*)?\}\})"
)
_BLOCK_OR_ASSIGNMENT = re.compile(r"\{\{-?\s*(?:(?:if|range|with)\b|\$\w+\s*:=)")


class TaskTemplateContext:
    """Holds the fields and functions available to a task's templates."""

    def __init__(self, fields: Mapping[str, Any], functions: Mapping[str, Callable[[str], str]]) -> None:
        self._fields = fields
        self._functions = functions

    def expand(self, text: str) -> str:
        """Expand the templates in `text`, leaving unclosed braces as they are. Raises InvalidArgument."""
        head, closed, rest = text.rpartition("}}")
        if "{{" not in head:
            return text
        if "{{" in rest:
            return self.expand(head + closed) + rest
        from common.template import Template  # lazy: most tasks have no templates

        return Template(_LEGACY_ARGUMENT.sub(r'\1"\2\3"', text), self._rules).render(self._fields)

    @cached_property
    def _rules(self) -> TemplateRules:
        from common.template import GO_FUNCTIONS, TemplateRules
        from common.template.functions import join

        return TemplateRules({**GO_FUNCTIONS, "join": join, **self._functions}, TEMPLATE_COST_LIMIT, strict=True)


class ComposeTemplateContext(TaskTemplateContext):
    """Expands only Swarm's placeholders. Docker Compose has no templates, so other braces belong to the application."""

    def expand(self, text: str) -> str:
        actions = TEMPLATE_ACTION.findall(text)
        placeholders = [action for action in actions if SWARM_FIELD.search(action)]
        if not placeholders:
            return text

        # Blocks, variables and trim markers reach beyond their own braces, so they need the whole text.
        if len(placeholders) == len(actions) or any(map(_BLOCK_OR_ASSIGNMENT.match, placeholders)):
            with suppress(InvalidArgument):
                return super().expand(text)
        return TEMPLATE_ACTION.sub(self._expand_placeholder, text)

    def _expand_placeholder(self, action: re.Match[str]) -> str:
        if SWARM_FIELD.search(action[0]):
            with suppress(InvalidArgument):  # an application's own field, such as {{.Task.Title}}
                return super().expand(action[0])
        return action[0]


def build_template_context(
    task: Task, node: NodeDescription, functions: Mapping[str, Callable[[str], str]] | None = None
) -> TaskTemplateContext:
    """Return the context for a task's settings or, with `functions`, for its secrets and configs that are declared as templates."""
    platform = {"Architecture": node.platform.architecture, "OS": node.platform.os}
    fields = {
        "Service": {"ID": task.service_id, "Name": service_name(task), "Labels": task.service_annotations or {}},
        "Node": {"ID": task.node_id, "Hostname": node.hostname, "Platform": platform},
        "Task": {"ID": task.id, "Name": task_name(task), "Slot": str(task.slot) if task.slot else task.node_id},
    }
    if functions is None and runtime_policy(task.service_annotations).runs_unmodified_files:
        return ComposeTemplateContext(fields, {})
    return TaskTemplateContext(fields, functions or {})


def task_name(task: Task) -> str:
    """Return the container name, `service.slot.id`. Global services use the node ID as the slot."""
    return task.name or f"{task.service_id}{_suffix(task)}"


def service_name(task: Task) -> str:
    return task_name(task).removesuffix(_suffix(task))


def _suffix(task: Task) -> str:
    return f".{task.slot or task.node_id}.{task.id}"
