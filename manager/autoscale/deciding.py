"""How many tasks a service should have by what its tasks use, as Kubernetes' HorizontalPodAutoscaler counts. Pure functions.

More tasks come at once, fewer only when they were enough for a while. Tasks that are not ready yet, or of which nothing is known, only ever
make a change smaller.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import ceil
from typing import NamedTuple

from common.model import Autoscale
from manager.state.scale import is_per_task_metric

TOLERANCE = 0.1  # a tenth more or less than wanted changes nothing
CPU, MEMORY, CUSTOM_METRIC = "CPU", "memory", "number"  # the first two in percent
SCALE_UP_STEP = 4  # tasks that may come at once, or as many again as there are
_EPSILON = 1e-9


class TaskLoad(NamedTuple):
    """Of one slot's task: what it uses by the names of measures, as far as that is known. One that is not `ready` does no work yet."""

    ready: bool
    used: Mapping[str, float] = {}


class Recommendation(NamedTuple):
    """So many tasks, at some second of a steady clock."""

    at: float
    tasks: int
    why: str = ""


def recommend_replicas(
    rule: Autoscale, count: int, loads: Sequence[TaskLoad], now: float, number: float | None = None
) -> Recommendation | None:
    """What the present load asks for, where there are `count` tasks: by the measure that asks for the most. None where nothing is known.
    `number`: what the rule's address says, where that is not each task's own."""
    common = bool(rule.url) and not is_per_task_metric(rule)
    targets = {CPU: rule.cpu, MEMORY: rule.memory, CUSTOM_METRIC: 0 if common else rule.per_task}
    targets = {name: target for name, target in targets.items() if target}
    found = []
    if common and number is not None:
        why = f"{rule.metric or rule.url} at {number:g}, wanted {rule.per_task:g} for each task"
        found.append(Recommendation(now, replicas_for_total(count, number / rule.per_task), why))
        if not count or not (number or rule.min):
            return found[0]  # the other measures know nothing of whether there is work at all
    for name, target in targets.items():
        shares = [(load.ready, load.used.get(name)) for load in loads]
        if known := [share for ready, share in shares if ready and share is not None]:
            why = _format_reason(rule, name, sum(known) / len(known), target)
            found.append(Recommendation(now, replicas_for_average(count, target, shares), why))
    most = max(found, key=lambda wish: wish.tasks, default=None)
    if most and most.tasks < count and len(found) < len(targets) + common:
        return Recommendation(now, count)  # what is not known may need them all
    return most


def apply_scale_to_zero(
    rule: Autoscale, count: int, wish: Recommendation | None, visited: bool | None, now: float
) -> Recommendation | None:
    """The same for a service that has a task only while people ask for its web addresses, or its rule's address says a number.
    `visited`: whether people do, None where that is not known."""
    if visited is False:
        return wish if rule.url else Recommendation(now, 0, "no requests to its web address")
    if wish and wish.tasks:
        return wish
    if visited and (wish or not count):
        return Recommendation(now, 1, "a request to its web address")
    return Recommendation(now, count)


def _format_reason(rule: Autoscale, name: str, average: float, target: float) -> str:
    if name == CUSTOM_METRIC:
        return f"{rule.metric or rule.url} at {average:g} for each task, wanted {target:g}"
    return f"{name} at {average:.0f}%, wanted {target}%"


def replicas_for_total(count: int, needed: float) -> int:
    """How many tasks do the work of `needed`."""
    return count if count and abs(needed / count - 1) <= TOLERANCE else ceil(needed - _EPSILON)


def replicas_for_average(count: int, target: float, shares: Sequence[tuple[bool, float | None]]) -> int:
    """How many tasks bring the average to the target. `shares`: of each task whether it is ready, and what it uses."""
    known = [share for ready, share in shares if ready and share is not None]
    missing = sum(ready and share is None for ready, share in shares)
    starting = sum(not ready for ready, _ in shares)
    more = sum(known) > target * len(known)
    tasks = len(known) + missing + (starting if more else 0)
    ratio = (sum(known) + (0 if more else missing * target)) / target / tasks
    if abs(ratio - 1) <= TOLERANCE or (ratio > 1) is not more:
        return count
    needed = ceil(ratio * tasks - _EPSILON)
    return max(needed, count) if more else min(needed, count)


def stabilize_recommendation(rule: Autoscale, count: int, wishes: Sequence[Recommendation]) -> Recommendation | None:
    """The number to have from now on, by the wishes of the last while, the newest last; None for the present one."""
    newest, most = wishes[-1], max(wishes, key=lambda wish: wish.tasks)
    if newest.tasks > count:
        found = newest._replace(tasks=min(newest.tasks, max(2 * count, count + SCALE_UP_STEP)))
    else:
        found = most._replace(tasks=min(most.tasks, count))
    found = found._replace(tasks=min(max(found.tasks, rule.min), rule.max))
    return None if found.tasks == count else found
