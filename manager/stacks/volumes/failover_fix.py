"""Writes the compose settings that replicate a service's data. They are valid as an override file."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping

from common.model import ServiceSpec
from common.model.stack import Project
from common.specs.volume_labels import COPIES_LABEL, FAILOVER_AFTER_LABEL
from manager.stacks.volumes.compose_entries import find_project_path, find_volume_key


class FailoverFix:
    """Collects the settings for one service. `replication` has the labels of a replicated volume, whose options the others get."""

    def __init__(
        self, stack: str, project: Project, key: str, spec: ServiceSpec, replication: Mapping[str, str]
    ) -> None:
        self._stack = stack
        self._project = project
        self._key = key
        self._spec = spec
        self._options = _format_options(replication)
        self._mounts: list[str] = []
        self._volumes: dict[str, str] = {}  # the settings, by key
        self._paths: set[str] = set()

    def describe_volume(self, name: str) -> str:
        return find_project_path(self._stack, self._project, name) or f"volume {name}"

    def replicate_volume(self, name: str) -> None:
        if path := find_project_path(self._stack, self._project, name):
            self._paths.add(path)
        else:
            key = find_volume_key(self._stack, self._project, name) or name.removeprefix(f"{self._stack}_")
            self._volumes[key] = f"x-shoal: {self._options}"

    def replace_anonymous_volume(self, target: str) -> None:
        """Mount a new volume at `target`. Replicas keep separate data, as with the anonymous one."""
        key = self._mount_new_volume(f"{self._key}/{target.rpartition('/')[2]}", target)
        replicated = self._spec.mode.replicated
        if self._spec.autoscale or (replicated and (replicated.replicas or 0) > 1):
            self._volumes[key] += ', name: "${COMPOSE_PROJECT_NAME}_' + key + '-{{.Task.Slot}}"'

    def replace_host_path(self, path: str, target: str) -> None:
        """Mount a new volume at `target`. It is named after the path, so that the services that share one still do."""
        self._mount_new_volume(path, target)

    def format_lines(self) -> list[str]:
        lines = []
        if self._mounts:
            lines += ["services:", f"  {self._key}: {{{self._format_service_settings()}}}"]
        if self._volumes:
            lines += ["volumes:", *(f"  {key}: {{{settings}}}" for key, settings in self._volumes.items())]
        if self._paths:
            lines += ["x-shoal:", "  paths:"]
            lines += (f"    {json.dumps(path)}: {self._options}" for path in sorted(self._paths))
        return lines

    def _format_service_settings(self) -> str:
        """A named volume has a single writer, so it also rules out start-first."""
        settings = f"volumes: {json.dumps(self._mounts)}"
        deploy = self._project.get("services", {}).get(self._key, {}).get("deploy") or {}
        orders = [
            f"{section}: {{order: stop-first}}"
            for section in ("update_config", "rollback_config")
            if (deploy.get(section) or {}).get("order") == "start-first"
        ]
        if orders:
            settings += f", deploy: {{{', '.join(orders)}}}"
        return settings

    def _mount_new_volume(self, description: str, target: str) -> str:
        key = "-".join(re.findall("[A-Za-z0-9_]+", description)) or "data"
        while key in self._volumes or key in self._project.get("volumes", {}):
            key += "-2"
        self._mounts.append(f"{key}:{target}")
        self._volumes[key] = f"x-shoal: {self._options}"
        return key


def _format_options(labels: Mapping[str, str]) -> str:
    options = f"copies: {labels[COPIES_LABEL]}"
    if FAILOVER_AFTER_LABEL in labels:
        options += f", failover_after: {labels[FAILOVER_AFTER_LABEL]}"
    return f"{{{options}}}"
