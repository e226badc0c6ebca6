"""From changed files to containers that have them: `shoal up --watch` and `shoal watch`, until Ctrl-C."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Collection, Mapping
from types import TracebackType

from cli.api.client import Client
from cli.api.errors import ApiError, CliError, ConnectError
from cli.api.urls import item
from cli.compose.find import Project
from cli.compose.refusal import INVALID
from cli.develop.changes import NOTHING, Changes
from cli.develop.notices import Notices
from cli.develop.present import Place, Present, present
from cli.develop.replaced import Replaced
from cli.develop.replica import Replica
from cli.develop.rules import rules_of
from cli.develop.tree import MOST, TooMany, Tree
from cli.service.health import look
from cli.show.lines import Lines
from cli.show.tasks import Names
from cli.stack.building import build_all
from cli.stack.node import Node
from cli.stack.plan import Plan
from cli.stack.request import deploy, deployment
from cli.stack.shared_images import find_image_builders
from cli.stack.watching import Watch
from cli.visible import visible_lines
from common.compose.develop import REBUILD
from common.compose.names import NAMESPACE

PERIOD = 1.0  # seconds between two looks at what tasks there are
QUIET = 0.3  # seconds without a change after which a batch of changes is complete
LONGEST = 5.0  # seconds that a batch takes at most: some programs write all the time


class Develop:
    """Begin it before images are built: what changes from then on is in no image. Raises CliError for what is wrong in the file."""

    def __init__(
        self, client: Client, project: Project, *, builds: bool = True, quiet: bool = False, prune: bool = False
    ) -> None:
        self._client, self._project, self._quiet = client, project, quiet
        self._rules = rules_of(project, builds=builds)
        self._notices = Notices(_say)
        self._trees = [Tree(rule.top, rule.files, self._notices.watch) for rule in self._rules]
        self._changes = {rule.service: Changes(self._rules) for rule in self._rules}
        self._names = Names(client)
        self._replicas: dict[str, Replica] = {}  # by container
        self._left: dict[Place, int] = {}  # the last change that programs find there which were started again
        self._update: Watch | None = None
        self._said: dict[str, str] = {}
        self._gone = False
        self._replaced = Replaced(client) if prune else None
        self._look(None)
        for number, (rule, tree) in enumerate(zip(self._rules, self._trees, strict=True)):
            if rule.trigger.syncs and rule.trigger.initial_sync:
                self._changes[rule.service].begin(number, tree.all())
            if not os.path.exists(rule.top):
                _say(f"{rule.trigger.where}.path: {rule.trigger.path} is not there yet")

    def __enter__(self) -> Develop:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._notices.close()

    def built(self, images: Mapping[str, tuple[str, str]]) -> None:
        """(name, digest) by service: those that it had before are to go."""
        if self._replaced:
            self._replaced.built(images)

    def follow(self, plan: Plan | None = None) -> None:
        """Until the stack is gone. `plan`: of a deploy that is under way."""
        self._update = Watch(self._client, plan) if plan else None
        _say(f"Watching the files of {', '.join(sorted(self._changes))}")
        asked = 0.0
        while not self._gone:
            self._take(self._batch())
            if time.monotonic() - asked >= PERIOD:
                try:
                    self._start_again()
                    self._ask()
                except (ApiError, ConnectError) as error:
                    self._tell("", error.message)
                asked = time.monotonic()
            self._bring()

    def _batch(self) -> dict[int, set[str]]:
        """Paths by rule, once nothing more changes for a moment."""
        found: dict[int, set[str]] = {}
        news, end = self._look(self._notices.wait(PERIOD)), time.monotonic() + LONGEST
        while news:
            for number, paths in news.items():
                found.setdefault(number, set()).update(paths)
            news = self._look(self._notices.wait(QUIET)) if time.monotonic() < end else {}
        return found

    def _look(self, folders: Collection[str] | None) -> dict[int, list[str]]:
        begun, found = time.monotonic(), {}
        for number, tree in enumerate(self._trees):
            try:
                found[number] = tree.look(folders)
            except TooMany:
                where = self._rules[number].trigger.where
                raise CliError(
                    f"{self._project.compose.place(where)}: {where}: there are more than {MOST:,} files: name a smaller folder, or what "
                    "need not be followed under ignore",
                    INVALID,
                ) from None
        if folders is None:
            self._notices.cost = time.monotonic() - begun
        return {number: paths for number, paths in found.items() if paths}

    def _take(self, batch: dict[int, set[str]]) -> None:
        rebuilt = dict[str, None]()
        for number, paths in batch.items():
            rule = self._rules[number]
            if rule.action == REBUILD:
                rebuilt[rule.service] = None
            else:
                self._changes[rule.service].add(number, paths)
        if rebuilt:
            self._rebuild([*rebuilt])

    def _rebuild(self, names: list[str]) -> None:
        """New tasks take the place of the old ones by the service's update_config, as after `shoal up`."""
        consumers = [name for name, builder in find_image_builders(self._project).items() if builder in names]
        project, client = self._project._replace(only=[*names, *consumers]), self._client
        node = Node(client)
        until = {name: self._changes[name].last for name in names}
        self._left.clear()  # they get other images
        _say(f"Building {', '.join(names)}")
        try:
            built = build_all(node, project, Lines(names, quiet=self._quiet, live=False))
            plan = deploy(node, project, deployment(node, project, built))
        except CliError as error:
            _say(error.message)
            return
        self.built(built)
        for name in names:
            self._changes[name].built(until[name])
        self._update = Watch(client, plan)

    def _ask(self) -> None:
        """What tasks there are now, and how the last update goes."""
        label = {"label": [f"{NAMESPACE}={self._project.name}"]}
        tasks = self._client.get("/tasks", filters=label)
        self._gone = not tasks and not self._client.get("/services", filters=label)
        seen = [one for one in present(self._project.name, tasks) if one.place.service in self._changes]
        self._replicas = {one.container: self._replica(one) for one in seen}
        self._tell("", "")
        if self._update is not None:
            states = self._update.look()
            for name, state in states.items():
                self._tell(name, state.failure or (state.text if state.well else ""))
            if all(state.well or state.failure for state in states.values()):
                self._update = None
                if self._replaced:
                    self._replaced.sweep()

    def _replica(self, seen: Present) -> Replica:
        found = self._replicas.get(seen.container)
        if found is None:
            had, begun = self._left.pop(seen.place, NOTHING), self._changes[seen.place.service].last
            service, slot, node = seen.place
            name = f"{service}.{self._names.node(node) if slot == node else slot}"
            return Replica(self._client, seen, name, had, begun, _say)
        found.seen = seen
        return found

    def _start_again(self) -> None:
        """Programs that had ended: all of a service start together, so all have their files before."""
        for id, name in {(one.seen.service, one.seen.place.service) for one in self._replicas.values() if one.waits}:
            ended = [one for one in self._replicas.values() if one.seen.ended and one.seen.service == id]
            if any(one.had < self._changes[name].last and not one.trouble for one in ended):
                continue
            if any(now.wanted for _, now in look(self._client, id=[id])):  # nobody has stopped it
                self._left |= {one.seen.place: one.had for one in ended if not one.trouble}
                self._client.post(f"/shoal/v1/cluster{item('services', id, 'start')}")
                _say(f"{name}: starts again")
            for one in ended:
                one.started()

    def _tell(self, name: str, text: str) -> None:
        if text and text != self._said.get(name):
            _say(f"{name}: {text}" if name else text)
        self._said[name] = text

    def _bring(self) -> None:
        for replica in self._replicas.values():
            changes = self._changes[replica.seen.place.service]
            if replica.had < changes.last and replica.ready:
                replica.bring(changes.since(replica.had, replica.begun))


def _say(text: str) -> None:
    """As one piece: logs are written meanwhile."""
    sys.stderr.write(f"{visible_lines(text)}\n")
    sys.stderr.flush()
