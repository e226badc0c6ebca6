"""Defines receivers of notifications about failures, recoveries and deploys, and their delivery state."""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model.base import EPOCH, Object, Spec
from common.model.service import SECOND

DEPLOYED_TOPIC = "deployed"  # it has no alerts, and reaches only the receivers that name it
HEARTBEAT = "heartbeat"  # the form of a receiver that gets a call every minute, and no notifications


class ReceiverSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Configures a receiver. `form` is webhook, slack, ntfy, mail or heartbeat.

    `topics` and `stacks` filter alerts if they are not empty. `after` is how long an alert must last before it is sent, in
    nanoseconds.
    """

    name: str = ""
    form: str = ""
    topics: list[str] = []
    stacks: list[str] = []
    after: int = 60 * SECOND


class Alert(Spec, frozen=True, kw_only=True):
    """Describes an alert.

    `subject` is the name of a service, node or volume, or empty for the cluster. `level` is as in Finding (common/protocol/checkup.py).
    `notified` is set once a notification was delivered. `resolution` is empty while the alert is active.
    """

    topic: str
    subject: str = msgspec.field(name="About", default="")
    stack: str = ""
    level: str = ""
    text: str = ""
    next: str = ""
    since: datetime = EPOCH
    notified: bool = msgspec.field(name="Told", default=False)
    resolution: str = msgspec.field(name="End", default="")

    @property
    def key(self) -> str:
        return f"{self.topic} {self.subject}"


class Receiver(Object, frozen=True, kw_only=True):
    """Stores a receiver.

    Its URL and password are encrypted in `sealed` (manager/controllers/notifications/destination.py), and `server` is the displayable
    part. Only the leader writes `alerts` (sent and pending, by key). Each delivery, including a test, sets `error` (the last
    delivery error), `failing_since` (when delivery started failing) and `last_success_at`.

    `announced` has, by stack ID, the last successful revision that was delivered or that precedes the receiver. It is None without
    DEPLOYED_TOPIC, and after a manager of 0.6.0 has rewritten the receiver.
    """

    spec: ReceiverSpec
    server: str = ""
    sealed: bytes = b""
    alerts: dict[str, Alert] = msgspec.field(name="Faults", default_factory=dict)
    error: str = msgspec.field(name="Trouble", default="")
    failing_since: datetime = EPOCH
    last_success_at: datetime = EPOCH
    announced: dict[str, int] | None = None
