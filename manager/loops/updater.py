"""Rolling updates: tasks of an older spec version give way to the present one, batch by batch, gated by health.

Everything is derived from the tasks and `Service.update_status`, so that a new leader goes on where the old one stopped.
A rollback is an update to the previous spec under the rollback configuration.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.givenup import sentence
from common.model import Service, Task, UpdateConfig, UpdateStatus
from manager.loops.base import TaskMaker, Wake
from manager.loops.pauses import ends_at
from manager.loops.rollout import ATTEMPTS, Rollout, Slot
from manager.loops.trying import tried
from manager.loops.turns import may_go
from manager.state.homes import written
from manager.state.slots import BATCH, is_job, lost, nanoseconds, new_task, restart_delay, stop, turn, waiting
from manager.state.specs import respecified
from manager.state.trials import UNDER_WAY, asked, is_paused, proven, unasked
from manager.store.base import Change, Changed, Put, View

ACTIVE = ("updating", "rollback_started")


class Updater(TaskMaker):
    """Keys are service ids."""

    name = "updater"
    serial = False
    kinds = (Service, Task)

    def keys(self, change: Changed) -> Iterable[str]:
        if isinstance(change.object, Service):
            return (change.object.id,)
        if isinstance(change.object, Task) and change.object.service_id and _progress(change):
            return (change.object.service_id,)
        return ()

    def start(self, view: View) -> Iterable[str]:
        return [service.id for service in view.all(Service) if service.past_templates or _active(service)]

    def reconcile(self, view: View, key: str) -> list[Change | Wake]:
        service = view.get(Service, key)
        if service is None or service.pending_delete or is_job(service):
            return []
        if is_paused(service) and not asked(service):
            return []
        if not service.past_templates and not _active(service):
            return []
        if _active(service) and waiting(service):
            return []
        rollout = Rollout(view, service, _config(service))
        if not _active(service) and not asked(service):
            return [_begin(view, service)] if rollout.mixed else []
        return [*self._advance(view, service, rollout)]

    def _advance(self, view: View, service: Service, rollout: Rollout) -> Iterator[Change | Wake]:
        settled = [Put(replace(task, settled_at=view.now)) for task in rollout.settling[:BATCH]]
        settled += [Put(replace(task, settled_at=None)) for task in rollout.relapsed[:BATCH]]
        if settled:
            yield from settled
            return
        if (failed := rollout.too_many_failures()) and (change := _give_up(view, service, rollout.config, failed)):
            yield change
            return
        yield from map(stop, rollout.superseded[:BATCH])
        for slot in (*rollout.overtaken, *may_go(view, service, rollout.blocked))[:BATCH]:
            yield from map(stop, slot.old)
        yield from self._next_batch(view, service, rollout)
        if rollout.complete and not (service.trial and rollout.slots):
            yield _complete_or_wait(view, service, rollout)
        elif service.trial:
            yield from tried(view, service, rollout)

    def _next_batch(self, view: View, service: Service, rollout: Rollout) -> Iterator[Change | Wake]:
        delay = nanoseconds(rollout.config.delay)
        done = (slot.done_at for slot in rollout.slots if slot.done_at)
        resting = [end for at in done if (end := ends_at(at, delay, view.now))]
        ready, waiting = _ripe(view, rollout, restart_delay(service))
        free = (
            rollout.config.parallelism - len(rollout.busy) - len(resting) if rollout.config.parallelism else len(ready)
        )
        idle = [slot for slot in ready if not slot.placed]
        serving = may_go(view, service, [slot for slot in ready if slot.placed])
        start_first = rollout.config.order == "start-first" and not written(view, service)
        for slot in (*idle, *serving[: max(free, 0)])[:BATCH]:
            yield from self._replace(view, service, slot, start_first=start_first)
        doubtful = rollout.doubtful_until
        moments = [*waiting, *(resting if len(serving) > free else ()), *([doubtful] if doubtful else ())]
        if moments:
            yield Wake(service.id, min(moments))

    def _replace(self, view: View, service: Service, slot: Slot, *, start_first: bool) -> Iterator[Change]:
        start_first = start_first and slot.tries < ATTEMPTS
        kept = slot.serving if start_first and slot.placed and not lost(view, slot.serving) else None
        yield from (stop(task) for task in slot.old if task is not kept)
        node_id = "" if slot.number else slot.old[0].node_id
        if node_id and lost(view, slot.old[0]):
            return  # the node gets a new one when it is back
        task = new_task(service, self._ids(), slot=slot.number, node_id=node_id, ready=not start_first)
        yield Put(replace(task, tries=slot.tries))


def _ripe(view: View, rollout: Rollout, pause: timedelta) -> tuple[list[Slot], list[datetime]]:
    """Dirty slots to update now, and when those come again whose last attempt has failed."""
    failed = {slot.number: slot.done_at for slot in rollout.dirty if slot.failed and slot.done_at}
    again = {number: end for number, at in failed.items() if (end := ends_at(at, pause, view.now))}
    return [slot for slot in rollout.dirty if slot.number not in again], [*again.values()]


def _progress(change: Changed) -> bool:
    before, after = change.before, change.after
    if not isinstance(before, Task) or not isinstance(after, Task):
        return True
    return _what_counts(before) != _what_counts(after)


def _what_counts(task: Task) -> tuple[object, ...]:
    status = task.status
    return status.state, status.healthy, bool(status.err), task.desired_state, task.settled_at


def _active(service: Service) -> bool:
    return service.update_status is not None and service.update_status.state in ACTIVE


def _rolls_back(service: Service) -> bool:
    return service.update_status is not None and service.update_status.state == "rollback_started"


def _config(service: Service) -> UpdateConfig:
    given = (service.spec.rollback_config if _rolls_back(service) else service.spec.update_config) or UpdateConfig()
    return given if given.monitor else replace(given, monitor=UpdateConfig().monitor)


def _begin(view: View, service: Service) -> Put:
    status = UpdateStatus(state="updating", started_at=view.now, message=UNDER_WAY)
    return Put(replace(service, update_status=status))


def _complete_or_wait(view: View, service: Service, rollout: Rollout) -> Change | Wake:
    if watched := rollout.watched_until:
        return Wake(service.id, watched)
    assert service.update_status is not None
    if _rolls_back(service):
        state, message = "rollback_completed", f"rollback completed: {service.update_status.message}"
    else:
        state, message = "completed", "update completed"
    status = replace(service.update_status, state=state, message=message + rollout.left, completed_at=view.now)
    return Put(replace(service, update_status=status))  # a service without tasks keeps its trial for later tasks


def _give_up(view: View, service: Service, config: UpdateConfig, task: Task) -> Change | None:
    """What the failure action does; None where it goes on."""
    error = task.status.err or task.status.message
    back = _rolls_back(service)
    if config.failure_action == "continue":
        return None
    assert service.update_status is not None
    if config.failure_action == "rollback" and not back and (spec := proven(service)) is not None:
        status = UpdateStatus(
            state="rollback_started", started_at=view.now, message=sentence("update rolled back", task.id, error)
        )
        back_to = replace(respecified(service, spec), account=service.previous_account)
        return Put(
            replace(back_to, cleared=turn(back_to), previous_spec=None, previous_account=b"", update_status=status)
        )
    state, what = ("rollback_paused", "rollback paused") if back else ("paused", "update paused")
    status = replace(service.update_status, state=state, message=sentence(what, task.id, error))
    return Put(replace(unasked(service), update_status=status))
