"""Admin endpoints that add, list, test and remove notification receivers. Full URLs and passwords are never returned."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import struct_json
from common.compose.names import check_stack_name
from common.errors import Conflict, InvalidArgument, ShoalError, Unavailable, errors_of_field
from common.ids import random_object_id
from common.model import SECOND, PreviewGroup, Receiver, ReceiverSpec, Service, Stack, StackVariables
from common.model.base import Spec
from common.model.receiver import DEPLOYED_TOPIC, HEARTBEAT
from common.responses.notifications import AlertJson, CreatedReceiverJson, ReceiverJson, ReceiverTestJson
from common.text.suggest import did_you_mean
from manager.api.base import Endpoints
from manager.controllers.notifications.announcements import skip_past_deploys
from manager.controllers.notifications.debounce import clear_delivery_error, mark_delivery_failed
from manager.controllers.notifications.delivery import send_notification
from manager.controllers.notifications.destination import NotificationDestination, display_address, validate_destination
from manager.controllers.notifications.formatting import build_test_notification
from manager.controllers.notifications.notifier import notification_origin, unseal_destination
from manager.findings.finding import NOTICE_TOPICS, TOPICS
from manager.state.cluster_version import check_cluster_version
from manager.state.lookup import require_object
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.store.retry import update_object

PATH = "/shoal/v1/cluster/receivers"
MAX_RECEIVERS = 50
MAX_ALERT_DELAY = 24 * 3600 * SECOND
_RECEIVER_TOPICS = (*TOPICS, DEPLOYED_TOPIC)
_RECEIVER_NAME_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")


class CreateAlertReceiverRequest(Spec, frozen=True, kw_only=True):
    """A request to create a receiver. `sender` (`From`) and `to` apply only to email."""

    name: str = ""
    address: str = ""
    form: str = ""
    password: str = ""
    sender: str = msgspec.field(default="", name="From")
    to: list[str] = []
    topics: list[str] = []
    stacks: list[str] = []
    after: int = ReceiverSpec().after


class AlertReceiversApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(PATH, self.list),
            web.post(PATH, self.create),
            web.get(f"{PATH}/{{name}}", self.inspect),
            web.delete(f"{PATH}/{{name}}", self.remove),
            web.post(f"{PATH}/{{name}}/test", self.send_test),
        ]

    async def list(self, _: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/receivers`: Lists the notification receivers. Responses omit the full address and the
        password.
        """
        receivers = sorted(self._context.view.all(Receiver), key=lambda receiver: receiver.spec.name)
        return http.json_response([_receiver_json(receiver) for receiver in receivers])

    async def inspect(self, request: web.Request) -> web.Response:
        return http.json_response(
            _receiver_json(require_object(self._context.view, Receiver, request.match_info["name"]))
        )

    async def create(self, request: web.Request) -> web.Response:
        """Add a receiver. A script may add it before its stacks, so an unknown one is an error only with `known-stacks`.

        `POST /shoal/v1/cluster/receivers`: Adds a notification receiver.

        ```json
        {"Name": "ops", "Address": "https://hooks.example.com/shoal", "Form": "", "Password": "",
         "From": "", "To": [], "Topics": [], "Stacks": [], "After": 60000000000}
        ```

        `Form` is the receiver's type: `webhook`, `slack`, `ntfy`, `mail` or [`heartbeat`](monitoring.md#heartbeats). If it is
        empty, Shoal infers one of the first four from `Address`. `From` and `To` apply only to email. `Topics` and `Stacks`
        limit the [notifications](monitoring.md#notifications), unless they are empty. An unknown stack is listed in `Warnings`,
        or with `known-stacks=1` is an error. A receiver gets a preview's notifications only if `Stacks` names the preview or
        its group. `After` is how long a problem must last before it is reported, in nanoseconds.
        """
        body = await http.read_json(request, CreateAlertReceiverRequest)
        target = NotificationDestination(address=body.address, password=body.password, sender=body.sender, to=body.to)
        with errors_of_field("Address"):
            target, form = validate_destination(target, body.form)
        spec = _validate_spec(
            ReceiverSpec(name=body.name, form=form, topics=body.topics, stacks=body.stacks, after=body.after)
        )
        warnings = [*_describe_unknown_stacks(self._context.view, spec.stacks)]
        if warnings and http.query_bool(request, "known-stacks"):
            raise InvalidArgument(warnings[0], field="Stacks")

        id = random_object_id()
        sealed = self._context.vault.seal(id, msgspec.msgpack.encode(target))
        receiver = Receiver(id=id, spec=spec, server=display_address(target), sealed=sealed)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            if view.find(Receiver, "name", spec.name):
                text = f"name conflicts with an existing object: receiver {spec.name} already exists"
                raise Conflict(text, ("receiver", spec.name), field="Name")
            if view.count(Receiver) >= MAX_RECEIVERS:
                raise Conflict(f"the limit of {MAX_RECEIVERS} receivers has been reached: remove one first")
            for topic in sorted({*spec.topics} & {*NOTICE_TOPICS}):
                check_cluster_version(view, "0.9.0", f"the topic {topic}", only_managers=True)
            return [PutObject(skip_past_deploys(view, receiver))], None

        await self._context.transact(build)
        created: CreatedReceiverJson = {"ID": id, "Warnings": warnings}
        return http.json_response(created, 201)

    async def remove(self, request: web.Request) -> web.Response:
        """`DELETE /shoal/v1/cluster/receivers/NAME`: Removes a notification receiver."""

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            return [DeleteObject(require_object(view, Receiver, request.match_info["name"]))], None

        return await self._commit_and_respond(build)

    async def send_test(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/receivers/NAME/test`: Sends a test notification from this manager, and records the result as
        the receiver's status. `Answer` is the receiver's response.
        """
        receiver = require_object(self._context.view, Receiver, request.match_info["name"])
        cluster, node, now = notification_origin(self._context)
        message = build_test_notification(receiver.spec.name, cluster, node, now)
        destination = unseal_destination(self._context.vault, receiver)
        try:
            response = await send_notification(receiver.spec.form, destination, message)
        except Unavailable as error:
            await self._record_test(receiver, partial(mark_delivery_failed, error=error.message, at=now))
            raise

        await self._record_test(receiver, lambda current: replace(clear_delivery_error(current), last_success_at=now))
        result: ReceiverTestJson = {"Node": node, "Answer": response}
        return http.json_response(result)

    async def _record_test(self, receiver: Receiver, record: Callable[[Receiver], Receiver]) -> None:
        with suppress(ShoalError):  # a test also works without a quorum
            await update_object(self._context.store, Receiver, receiver.id, record)


def _describe_unknown_stacks(view: StoreView, names: Sequence[str]) -> Iterator[str]:
    if not names:
        return
    owners: tuple[Stack | StackVariables | PreviewGroup, ...] = (
        *view.all(Stack),
        *view.all(StackVariables),
        *view.all(PreviewGroup),
    )
    known = {*view.sizes(Service, "stack"), *(owner.spec.name for owner in owners)}
    for name in names:
        if name not in known:
            yield f"the cluster has no stack or preview group {name}{did_you_mean(name, known)}"


def _validate_spec(spec: ReceiverSpec) -> ReceiverSpec:
    """Validate and normalize a receiver spec. Raises InvalidArgument."""
    if not _RECEIVER_NAME_PATTERN.fullmatch(spec.name):
        raise InvalidArgument(
            f"invalid receiver name {spec.name[:100]!r}: use up to 63 letters, digits and _.-, starting with a letter or digit",
            field="Name",
        )
    if spec.form == HEARTBEAT and spec != ReceiverSpec(name=spec.name, form=HEARTBEAT):
        raise InvalidArgument("a heartbeat receiver gets no alerts: omit --only, --stack and --after", field="Form")
    if unknown := sorted({*spec.topics} - {*_RECEIVER_TOPICS}):
        raise InvalidArgument(
            f"unknown topic {unknown[0][:100]!r}: valid topics are {', '.join(_RECEIVER_TOPICS)}", field="Topics"
        )
    if not 0 <= spec.after <= MAX_ALERT_DELAY:
        raise InvalidArgument("the alert delay must be between 0 and 24 hours", field="After")
    with errors_of_field("Stacks"):
        stacks = sorted({check_stack_name(name) for name in spec.stacks})
    return replace(spec, topics=sorted({*spec.topics}), stacks=stacks)


def _receiver_json(receiver: Receiver) -> ReceiverJson:
    fields = struct_json(replace(receiver, sealed=b"", alerts={}, announced=None), ReceiverJson)
    alerts = [struct_json(alert, AlertJson) for alert in receiver.alerts.values() if not alert.resolution]
    return {**fields, "Server": receiver.server, "Trouble": receiver.error, "Faults": alerts}
