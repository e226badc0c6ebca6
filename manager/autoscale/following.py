"""From what nodes say to services with another number of tasks: what one leader knows of those that follow their load."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common.model import Service, Task
from common.model.service import Scaling
from common.wire import LoadReport, LoadRequest, NumberRequest
from manager.autoscale.asking import followed, knows, numbers, present, proxies, ready, trouble, visited
from manager.autoscale.deciding import CPU, MEMORY, NUMBER, Load, Wish, decided, wished, woken
from manager.state.scale import wakes, whole, with_number
from manager.state.slots import at_once
from manager.state.specs import template
from manager.store.base import View

PATIENCE = 3  # looks in vain before that is said

Reports = Mapping[str, LoadReport]  # by nodes' ids
Numbers = Mapping[str, float | str]  # of services or tasks, by their ids, or why there is none


class Counted(NamedTuple):
    """Nanoseconds of processors, at some second of the node's clock."""

    at: float
    cpu: int


class Following:
    """`requests`, then `changes` with the answers, again and again. A new leader begins with the numbers that there are: tasks end only
    once it has itself seen for long enough that the others do."""

    def __init__(self) -> None:
        self._wishes: dict[str, deque[Wish]] = {}  # by services' ids
        self._vain: defaultdict[str, int] = defaultdict(int)  # looks, by the same
        self._counted: dict[str, Counted] = {}  # by tasks' ids, at the last look
        self._proxies: list[str] = []  # nodes that were asked who came to web addresses

    def requests(self, view: View) -> dict[str, LoadRequest]:
        """By the nodes that are to be asked."""
        tasks: defaultdict[str, list[str]] = defaultdict(list)
        asked: defaultdict[str, dict[str, NumberRequest]] = defaultdict(dict)
        for service in followed(view):
            there = [task for task in present(view, service) if ready(view, task) and knows(view, task.node_id)]
            for task in there:
                tasks[task.node_id].append(task.id)
            for node_id, key, number in numbers(view, service, there):
                asked[node_id][key] = number
        visits = [service.id for service in followed(view) if wakes(service.spec)]
        self._proxies = proxies(view) if visits else []
        return {
            node_id: LoadRequest(tasks=tasks[node_id], numbers=asked[node_id], visits=visits)
            for node_id in {*tasks, *asked, *self._proxies}
        }

    def changes(self, view: View, reports: Reports, now: float) -> Iterator[Service]:
        """`now`: seconds of a steady clock."""
        before, self._counted = self._counted, {}
        said = {key: number for report in reports.values() for key, number in report.numbers.items()}
        services = [*followed(view)]
        for service in services:
            tasks = present(view, service)
            loads = [self._load(view, service, task, reports, said, before.get(task.id)) for task in tasks]
            why = trouble(view, service, tasks, reports, said)
            scaling = replace(service.scaling or Scaling(), trouble=self._lasting(service, why))
            if (found := self._next(service, loads, said.get(service.id), reports, now)) is not None:
                scaling = replace(scaling, at=view.now, before=at_once(service.spec.mode) or 0, why=found.why)
                spec = with_number(service.spec, found.tasks)
                yield replace(service, spec=spec, scaled_at=service.version.index, scaling=scaling)
            elif scaling != (service.scaling or Scaling()):
                yield replace(service, scaling=scaling)
        self._wishes = {id: self._wishes[id] for id in self._wishes.keys() & {service.id for service in services}}

    def _load(
        self, view: View, service: Service, task: Task, reports: Reports, said: Numbers, before: Counted | None
    ) -> Load:
        """A task is ready for work once it was so at the last look, too: what it used at its start says nothing."""
        if not ready(view, task):
            return Load(ready=False)
        report = reports.get(task.node_id)
        used = report.tasks.get(task.id) if report else None
        if report is None or used is None:
            return Load(ready=True)
        counted = self._counted[task.id] = Counted(report.at, used[0])
        if before is None or before.at >= counted.at:
            return Load(ready=False)
        cpu, memory = whole(template(service, task.spec_version.index))
        spent = counted.cpu - before.cpu if counted.cpu >= before.cpu else counted.cpu  # it was started again
        found = {CPU: spent / (counted.at - before.at) / cpu * 100}
        if memory:
            found[MEMORY] = used[1] / memory * 100
        if isinstance(number := said.get(task.id), float):
            found[NUMBER] = number
        return Load(ready=True, used=found)

    def _next(
        self, service: Service, loads: Sequence[Load], number: float | str | None, reports: Reports, now: float
    ) -> Wish | None:
        """Another number of tasks than there are wanted now."""
        rule, count = service.spec.autoscale, at_once(service.spec.mode) or 0
        assert rule is not None
        wishes = self._wishes.setdefault(service.id, deque([Wish(now, count)]))
        wish = wished(rule, count, loads, now, number if isinstance(number, float) else None)
        if wakes(service.spec):
            wish = woken(rule, count, wish, visited(service, self._proxies, reports), now)
        if wish is None:
            return None
        wishes.append(wish)
        while wishes[0].at < now - rule.down_after / 1e9:
            wishes.popleft()
        return decided(rule, count, wishes)

    def _lasting(self, service: Service, trouble: str) -> str:
        """What is to be said of it: a node may be busy for a moment."""
        self._vain[service.id] = self._vain[service.id] + 1 if trouble else 0
        if self._vain[service.id] >= PATIENCE or not trouble:
            return trouble
        return service.scaling.trouble if service.scaling else ""
