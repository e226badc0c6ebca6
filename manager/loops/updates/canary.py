"""Ends the canary phase of an update, either automatically after a quiet period or by requesting approval."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.model import Service
from common.reasons import Reason
from manager.loops.base import Requeue
from manager.loops.updates.rollout import Rollout
from manager.state.tasks.canary import awaits_approval, pause_for_canary_approval, promote_canary, resume_canary
from manager.state.tasks.slots import timedelta_from_ns
from manager.store.base import Change, PutObject, StoreView


def advance_canary(view: StoreView, service: Service, rollout: Rollout) -> Iterator[Change | Requeue]:
    """Yield the next step of the canary phase. The canary can become incomplete again after node loss or scaling."""
    canary = service.spec.canary
    if canary is None:
        yield PutObject(promote_canary(service, view.now))
    elif rollout.outdated_slots or rollout.in_progress_slots or (canary.quiet_period and awaits_approval(service)):
        if (updated := resume_canary(service)) != service:
            yield PutObject(updated)
    elif until := rollout.monitor_deadline:
        yield Requeue(service.id, until)
    elif canary.quiet_period:
        yield from _await_quiet_period(view, service, rollout, canary.quiet_period)
    elif (updated := pause_for_canary_approval(service, _approval_message(service, rollout), view.now)) != service:
        yield PutObject(updated)


def _await_quiet_period(view: StoreView, service: Service, rollout: Rollout, quiet: int) -> Iterator[Change | Requeue]:
    """Approve the update after the quiet period, which starts when the last canary task comes up.

    A timestamp from a clock that was ahead can lengthen the period, but never shorten it.
    """
    since = rollout.canary_healthy_since
    deadline = since + timedelta_from_ns(quiet) if since else None
    if deadline and deadline <= view.now:
        yield PutObject(promote_canary(service, view.now))
        return
    outlook = (
        f"will be updated at {deadline:%Y-%m-%d %H:%M:%S} UTC unless the canary fails"
        if deadline
        else "are waiting for the canary to start"
    )
    assert service.update_status is not None
    message = _progress_message(rollout, outlook) + rollout.failure_summary
    status = service.update_status.with_message(message, Reason.AWAITS_PROMOTION)
    if status != service.update_status:
        yield PutObject(replace(service, update_status=status))
    if deadline:
        yield Requeue(service.id, deadline)


def _approval_message(service: Service, rollout: Rollout) -> str:
    step = f"waiting for approval: shoal service approve {service.spec.name}"
    if len(rollout.slots) == 1 and not rollout.canary_slots:
        return f"the only task keeps the old version, so no canary has tested the new one; {step}"
    return _progress_message(rollout, f"are {step}") + rollout.failure_summary


def _progress_message(rollout: Rollout, outlook: str) -> str:
    count = len(rollout.canary_slots)
    return (
        f"{count} of {len(rollout.slots)} tasks {'has' if count == 1 else 'have'} the new version; the rest {outlook}"
    )
