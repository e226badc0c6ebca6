"""Decides whether an update's new tasks serve errors that its old tasks do not. All functions are pure.

1. The new tasks are suspected if most of their responses, while old tasks were serving too, had a 5xx status.
2. They are not if their latest responses all succeeded: the application has only warmed up.
3. They are not unless the old tasks work: their share of failures is at most half as large, both during the same period and in their
   latest responses. Those may precede the update, because a single replica's successor gets all requests. No responses prove nothing.
4. A suspicion is conclusive after MIN_REQUESTS. manager/loops/updates/response_gate.py decides when that fails the update.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from typing import NamedTuple

from common.protocol.wire import ResponseCounts, ServiceResponses

MIN_REQUESTS = 10
LATEST_REQUESTS = 5  # or more, because a poll's responses have no order


class VersionResponses(NamedTuple):
    """Holds one version's responses on all nodes: the sum while both versions served `together`, and the `latest` polls."""

    together: ResponseCounts = ResponseCounts()
    latest: tuple[ResponseCounts, ...] = ()

    def with_poll(self, counts: ResponseCounts, *, is_together: bool) -> VersionResponses:
        if not counts.total:
            return self

        latest = (*self.latest, counts)
        while _sum(latest[1:]).total >= LATEST_REQUESTS:
            latest = latest[1:]
        return VersionResponses(self.together + counts if is_together else self.together, latest)


class UpdateResponses(NamedTuple):
    old: VersionResponses
    new: VersionResponses
    failed_routes: Counter[str]


class Suspicion(NamedTuple):
    is_conclusive: bool
    description: str


def start_counting(reports: Collection[ServiceResponses]) -> UpdateResponses:
    """Return the counts before the first poll, whose `reports` tell how the old tasks have responded until now."""
    old = VersionResponses().with_poll(_sum(report.earlier for report in reports), is_together=False)
    return UpdateResponses(old, VersionResponses(), Counter())


def add_poll(
    before: UpdateResponses, reports: Collection[ServiceResponses], old_ids: Collection[str], new_ids: Collection[str]
) -> UpdateResponses:
    """Add the reports of all nodes. The IDs are those of the tasks that are serving."""
    tasks = [item for report in reports for item in report.tasks.items()]
    old = _sum(counts for id, counts in tasks if id in old_ids)
    new = _sum(counts for id, counts in tasks if id in new_ids)
    is_together = bool(old_ids and new_ids)

    failed_routes = before.failed_routes.copy()
    if new.failed:
        for report in reports:
            failed_routes.update(report.failed_routes)
    return UpdateResponses(
        before.old.with_poll(old, is_together=is_together),
        before.new.with_poll(new, is_together=is_together),
        failed_routes,
    )


def judge_responses(responses: UpdateResponses) -> Suspicion | None:
    new = responses.new.together
    if new.failed <= new.succeeded or not _sum(responses.new.latest).failed:
        return None

    latest_old = _sum(responses.old.latest)
    old = max(responses.old.together, latest_old, key=lambda each: each.total)
    if not old.total or any(2 * each.failed * new.total > new.failed * each.total for each in (old, latest_old)):
        return None

    routes = ", ".join(route for route, _ in responses.failed_routes.most_common(3))
    description = (
        f"the new version answered {new.failed} of {new.total} requests with 5xx ({routes}), "
        f"and the previous one {old.failed} of {old.total}"
    )
    return Suspicion(new.total >= MIN_REQUESTS, description)


def _sum(counts: Iterable[ResponseCounts]) -> ResponseCounts:
    return sum(counts, ResponseCounts())
