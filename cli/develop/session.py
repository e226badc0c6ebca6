"""Runs the main loop of `shoal up --watch` and `shoal watch`."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Collection, Mapping
from types import TracebackType
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError, ConnectError
from cli.api.urls import object_path
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE
from cli.compose.find import ComposeProject
from cli.develop.changes import NEVER_SYNCED, FileChangeLog
from cli.develop.image_pruner import ImagePruner
from cli.develop.rules import load_watch_rules
from cli.develop.syncer import ContainerFileSyncer
from cli.develop.targets import FileSyncTarget, TaskLocation, find_file_sync_targets
from cli.develop.tree import MAX_WATCHED_FILES, TooManyWatchedFiles, WatchedFileTree
from cli.develop.watcher import DirectoryWatcher
from cli.escape import escape_controls_keep_newlines
from cli.service.health import fetch_service_health
from cli.session import CliSession
from cli.show.status_area import StatusLines
from cli.show.tasks import IdToNameResolver
from cli.stack.build.images import FullImagePlan
from cli.stack.checkout.shared_images import find_image_building_services
from cli.stack.checks.registry import DeployMode
from cli.stack.confirm.target import confirm_remote_target
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.pipeline import Deploy
from cli.stack.watch.monitor import DeploymentMonitor
from common.compose.develop import REBUILD
from common.compose.names import STACK_LABEL

if TYPE_CHECKING:
    from common.responses.plans import Plan

TASK_POLL_INTERVAL = 1.0  # seconds
DEBOUNCE_DELAY = 0.3  # seconds without a change before a batch ends
MAX_BATCH_DURATION = 5.0  # seconds; some processes write continuously


class FileWatchSession:
    """Watches a project's files and syncs or rebuilds its services.

    Create it before building images, so that changes made during the build are detected. Raises CliError if the watch rules are
    invalid. With `is_remote`, syncs are recorded on the cluster, and the next deploy undoes them.
    """

    def __init__(
        self,
        client: DaemonClient,
        project: ComposeProject,
        *,
        builds: bool = True,
        quiet: bool = False,
        prune: bool = False,
        is_remote: bool = False,
    ) -> None:
        self._client, self._project, self._hide_progress = client, project, quiet
        self._is_remote = is_remote
        self._rules = load_watch_rules(project, builds=builds)
        self._watcher = DirectoryWatcher(_print_status)
        self._trees = [WatchedFileTree(rule.root, rule.files, self._watcher.watch) for rule in self._rules]
        self._change_logs = {rule.service: FileChangeLog(self._rules) for rule in self._rules}
        self._names = IdToNameResolver(client)
        self._syncers: dict[str, ContainerFileSyncer] = {}  # by container ID
        self._inherited_sequences: dict[TaskLocation, int] = {}  # last synced change that a restarted task inherits
        self._deploy_monitor: DeploymentMonitor | None = None
        self._last_messages: dict[str, str] = {}
        self._stack_removed = False
        self._pruner = ImagePruner(client) if prune else None
        self._scan_trees(None)
        for index, (rule, tree) in enumerate(zip(self._rules, self._trees, strict=True)):
            if rule.trigger.syncs_files and rule.trigger.initial_sync:
                self._change_logs[rule.service].add_initial_files(index, tree.all_paths())
            if not os.path.exists(rule.root):
                _print_status(f"{rule.trigger.where}.path: {rule.trigger.path} does not exist yet")

    def __enter__(self) -> FileWatchSession:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._watcher.close()

    def record_build(self, images: Mapping[str, tuple[str, str]]) -> None:
        """Record newly built images, given as (name, digest) by service, so that their predecessors are pruned."""
        if self._pruner:
            self._pruner.record_build(images)

    def run(self, plan: Plan | None = None) -> None:
        """Watch files until the stack is removed. If a deployment is in progress, pass its `plan`."""
        self._deploy_monitor = DeploymentMonitor(self._client, plan) if plan else None
        _print_status(f"Watching files for {', '.join(sorted(self._change_logs))}")
        polled_at = 0.0
        while not self._stack_removed:
            self._handle_changes(self._collect_changes())
            if time.monotonic() - polled_at >= TASK_POLL_INTERVAL:
                try:
                    self._restart_exited_services()
                    self._poll_tasks()
                except (ApiError, ConnectError) as error:
                    self._report_if_changed("", error.message)
                polled_at = time.monotonic()
            self._start_syncs()

    def _collect_changes(self) -> dict[int, set[str]]:
        """Collect changed paths by rule index until the changes pause."""
        batch: dict[int, set[str]] = {}
        changes, deadline = (
            self._scan_trees(self._watcher.wait_for_changed_dirs(TASK_POLL_INTERVAL)),
            time.monotonic() + MAX_BATCH_DURATION,
        )
        while changes:
            for index, paths in changes.items():
                batch.setdefault(index, set()).update(paths)
            changes = (
                self._scan_trees(self._watcher.wait_for_changed_dirs(DEBOUNCE_DELAY))
                if time.monotonic() < deadline
                else {}
            )
        return batch

    def _scan_trees(self, directories: Collection[str] | None) -> dict[int, list[str]]:
        started_at, changes = time.monotonic(), {}
        for index, tree in enumerate(self._trees):
            try:
                changes[index] = tree.scan_changes(directories)
            except TooManyWatchedFiles:
                where = self._rules[index].trigger.where
                raise CliError(
                    f"{self._project.compose.location(where)}: {where}: cannot watch more than "
                    f"{MAX_WATCHED_FILES:,} files: choose a smaller directory, or exclude paths with `ignore`",
                    EXIT_INVALID_COMPOSE,
                ) from None
        if directories is None:
            self._watcher.scan_duration = time.monotonic() - started_at
        return {index: paths for index, paths in changes.items() if paths}

    def _handle_changes(self, batch: dict[int, set[str]]) -> None:
        to_rebuild = dict[str, None]()
        for index, paths in batch.items():
            rule = self._rules[index]
            if rule.action == REBUILD:
                to_rebuild[rule.service] = None
            else:
                self._change_logs[rule.service].record_changes(index, paths)
        if to_rebuild:
            self._rebuild([*to_rebuild])

    def _rebuild(self, names: list[str]) -> None:
        """Rebuild and redeploy services. As with `shoal up`, their tasks are replaced according to `update_config`."""
        consumers = [name for name, builder in find_image_building_services(self._project).items() if builder in names]
        project, client = self._project._replace(only=[*names, *consumers]), self._client
        node = DeployTargetNode(client)
        until = {name: self._change_logs[name].last_sequence for name in names}
        self._inherited_sequences.clear()  # the new tasks use new images
        _print_status(f"Building {', '.join(names)}")
        images = FullImagePlan(node, project, StatusLines(names, quiet=self._hide_progress, live=False))
        try:
            plan = Deploy(node, project, images, mode=DeployMode.FILES).run()
        except CliError as error:
            _print_status(error.message)
            return
        self.record_build(images.built)
        for name in names:
            self._change_logs[name].drop_changes_built_into_image(until[name], resync=self._is_remote)
        self._deploy_monitor = DeploymentMonitor(client, plan)

    def _poll_tasks(self) -> None:
        """Refresh the list of containers and report the progress of the last update."""
        label = {"label": [f"{STACK_LABEL}={self._project.name}"]}
        tasks = self._client.get("/tasks", filters=label)
        self._stack_removed = not tasks and not self._client.get("/services", filters=label)
        targets = [
            target
            for target in find_file_sync_targets(self._project.name, tasks, self._project.compose["services"])
            if target.location.service in self._change_logs
        ]
        self._syncers = {target.container: self._get_syncer(target) for target in targets}
        self._report_if_changed("", "")
        if self._deploy_monitor is not None:
            states = self._deploy_monitor.poll_health()
            for name, state in states.items():
                self._report_if_changed(name, state.failure_reason or (state.summary if state.is_healthy else ""))
            if all(state.is_healthy or state.awaits_approval or state.failure_reason for state in states.values()):
                self._deploy_monitor = None
                if self._pruner:
                    self._pruner.prune()

    def _get_syncer(self, target: FileSyncTarget) -> ContainerFileSyncer:
        syncer = self._syncers.get(target.container)
        if syncer is None:
            synced, started = (
                self._inherited_sequences.pop(target.location, NEVER_SYNCED),
                self._change_logs[target.location.service].last_sequence,
            )
            service, slot, node = target.location
            name = f"{service}.{self._names.node_name(node) if slot == node else slot}"
            return ContainerFileSyncer(
                self._client, target, name, synced, started, _print_status, is_remote=self._is_remote
            )
        syncer.target = target
        return syncer

    def _restart_exited_services(self) -> None:
        """Restart services whose tasks have exited. A service's tasks start together, so all must be synced first."""
        for id, name in {
            (syncer.target.service, syncer.target.location.service)
            for syncer in self._syncers.values()
            if syncer.needs_restart
        }:
            exited = [
                syncer for syncer in self._syncers.values() if syncer.target.has_exited and syncer.target.service == id
            ]
            if any(
                syncer.synced_sequence < self._change_logs[name].last_sequence and not syncer.error for syncer in exited
            ):
                continue
            # Do not restart a service that the user stopped.
            if any(health.desired for _, health in fetch_service_health(self._client, id=[id])):
                self._inherited_sequences |= {
                    syncer.target.location: syncer.synced_sequence for syncer in exited if not syncer.error
                }
                self._client.post(f"/shoal/v1/cluster{object_path('services', id, 'start')}")
                _print_status(f"{name}: restarting")
            for syncer in exited:
                syncer.mark_task_replaced()

    def _report_if_changed(self, name: str, text: str) -> None:
        if text and text != self._last_messages.get(name):
            _print_status(f"{name}: {text}" if name else text)
        self._last_messages[name] = text

    def _start_syncs(self) -> None:
        for syncer in self._syncers.values():
            changes = self._change_logs[syncer.target.location.service]
            if syncer.synced_sequence < changes.last_sequence and syncer.can_sync:
                syncer.start_sync(changes.pending_since(syncer.synced_sequence, syncer.start_sequence))


def confirm_watch_target(session: CliSession, project: ComposeProject) -> None:
    action = f"syncs your edits to stack {project.name}"
    confirm_remote_target(session, action, project.compose, yes=project.is_confirmed)


def create_watch_session(
    session: CliSession, project: ComposeProject, *, builds: bool = True, quiet: bool = False, prune: bool = False
) -> FileWatchSession:
    """Start to watch the files. Raises CliError."""
    is_remote = DeployTargetNode(session.client).is_remote_for(project.compose)
    return FileWatchSession(session.client, project, builds=builds, quiet=quiet, prune=prune, is_remote=is_remote)


def _print_status(text: str) -> None:
    """Print a message in a single write, because logs are printed concurrently."""
    sys.stderr.write(f"{escape_controls_keep_newlines(text)}\n")
    sys.stderr.flush()
