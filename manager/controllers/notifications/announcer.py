"""Announces successful deploys from the leader. It runs apart from the alerts, so that its retries never delay them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial

from common.model import Receiver, Stack
from common.model.duty import Duty
from common.model.receiver import DEPLOYED_TOPIC
from manager.context import Context
from manager.controllers.notifications.announcements import (
    SuccessfulDeploy,
    describe_deploy,
    find_next_deploy,
    is_new_success,
    lacks_position,
    mark_deploy_delivered,
    skip_deploy,
    skip_past_deploys,
)
from manager.controllers.notifications.debounce import clear_delivery_error, mark_delivery_failed, pending_alerts
from manager.controllers.notifications.formatting import build_deploy_notification
from manager.controllers.notifications.notifier import SendNotification, notification_origin, unseal_destination
from manager.controllers.runner import Controller
from manager.store.base import ObjectChange, StoreView
from manager.store.retry import update_object

ATTEMPTS_BEFORE_SKIP = 8  # a receiver may reject one message forever, for example because of its commit's subject


class DeployAnnouncer(Controller):
    """Sends one notification for each successful deploy, without the receiver's `after` delay. The keys are receiver IDs."""

    name, kinds, max_concurrent, retry_delays = "announcements", (Receiver, Stack), 16, (5.0, 900.0)
    duty = Duty.NOTIFICATION

    def __init__(self, context: Context, send: SendNotification) -> None:
        self._context = context
        self._store = context.store
        self._send = send
        self._attempts: Counter[str] = Counter()  # of each receiver's next announcement
        # Deploys that were sent but not yet recorded in the store, so that a failed commit does not resend them.
        self._unrecorded: dict[str, SuccessfulDeploy] = {}

    def start(self, view: StoreView) -> Iterable[str]:
        return [receiver.id for receiver in view.all(Receiver) if DEPLOYED_TOPIC in receiver.spec.topics]

    def keys(self, change: ObjectChange) -> Iterable[str]:
        is_new_receiver = isinstance(change.after, Receiver) and (change.before is None or lacks_position(change.after))
        return self.start(self._store.view()) if is_new_receiver or is_new_success(change) else ()

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        receiver = view.get(Receiver, key)
        if receiver and lacks_position(receiver):
            await self._update_receiver(key, skip_past_deploys)
            return 0.0

        deploy = find_next_deploy(view, receiver) if receiver else None
        if receiver is None or deploy is None:
            self._unrecorded.pop(key, None)
            self._attempts.pop(key, None)
            return None

        if self._attempts[key] >= ATTEMPTS_BEFORE_SKIP and find_next_deploy(view, skip_deploy(view, receiver, deploy)):
            await self._update_receiver(key, partial(skip_deploy, deploy=deploy))
        else:
            await self._announce(view, receiver, deploy)
        self._unrecorded.pop(key, None)
        self._attempts.pop(key, None)
        return 0.0

    async def record_failure(self, key: str, message: str) -> None:
        await self._update_receiver(key, lambda view, receiver: mark_delivery_failed(receiver, message, view.now))

    async def _announce(self, view: StoreView, receiver: Receiver, deploy: SuccessfulDeploy) -> None:
        key = receiver.id
        if key not in self._unrecorded:
            self._attempts[key] += 1
            details = describe_deploy(view, deploy.stack, deploy.revision)
            notification = build_deploy_notification(key, deploy.stack.id, details, *notification_origin(self._context))
            await self._send(receiver.spec.form, unseal_destination(self._context.vault, receiver), notification)
            self._unrecorded[key] = deploy

        await self._update_receiver(key, partial(_record_delivery, deploy=self._unrecorded[key]))

    async def _update_receiver(self, key: str, edit: Callable[[StoreView, Receiver], Receiver]) -> None:
        await update_object(self._store, Receiver, key, lambda each: edit(self._store.view(), each), leading=True)


def _record_delivery(view: StoreView, receiver: Receiver, deploy: SuccessfulDeploy) -> Receiver:
    """Record the announcement. While alerts are pending, the error may be theirs, so AlertNotifier clears it."""
    delivered = mark_deploy_delivered(view, receiver, deploy)
    return delivered if pending_alerts(delivered) else clear_delivery_error(delivered)
