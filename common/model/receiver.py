"""Receivers: where messages go when something fails or heals, and what each of them was told."""

from __future__ import annotations

from datetime import datetime

from common.model.base import EPOCH, Object, Spec
from common.model.service import SECOND


class ReceiverSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """`form`: webhook, slack, ntfy or mail. `topics`: none for all. `stacks`: where there are some, only their services are told of.
    `after`: so long a fault lasts before it is told, in nanoseconds."""

    name: str = ""
    form: str = ""
    topics: list[str] = []
    stacks: list[str] = []
    after: int = 60 * SECOND


class Alert(Spec, frozen=True, kw_only=True):
    """`about`: the service's or the node's name, empty where it is about the cluster. `level` is a Finding's (common/checkup.py).
    `told`: it was in a message that arrived. `end`: what is to be told of its end, empty while it lasts."""

    topic: str
    about: str = ""
    stack: str = ""
    level: str = ""
    text: str = ""
    next: str = ""
    since: datetime = EPOCH
    told: bool = False
    end: str = ""

    @property
    def key(self) -> str:
        return f"{self.topic} {self.about}"


class Receiver(Object, frozen=True, kw_only=True):
    """`server` is what may be shown of its address, which is in `sealed` with its password (manager/notices/target.py).

    `faults`, by their keys: those that it was told of, or is to be told of. `trouble`: why the last message did not arrive, and
    `failing_since` when that began. The leader alone writes them.
    """

    spec: ReceiverSpec
    server: str = ""
    sealed: bytes = b""
    faults: dict[str, Alert] = {}
    trouble: str = ""
    failing_since: datetime = EPOCH
