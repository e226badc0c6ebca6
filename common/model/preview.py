"""Defines preview environments: temporary stacks named GROUP-NUMBER, and the groups that confine and limit them."""

from __future__ import annotations

from datetime import datetime

from common.model.base import EPOCH, Object, Spec

DEFAULT_MAX_CERTIFICATES = 20


class PreviewGroupSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Holds an admin's settings for all previews of a group.

    - `domain`: preview 42 can serve 42.DOMAIN, NAME-42.DOMAIN and their subdomains.
    - `expire_after`: nanoseconds from a preview's last deploy to its removal.
    - `max_tasks`: per preview. `memory_bytes` and `nano_cpus` are the default and maximum limits of each task.
    - `max_certificates`: how many ACME certificates the group can order in a week. See `PreviewGroup.has_certificate_limit`.
    - `constraints`: placement constraints that apply to every task.
    - `networks`, `secrets`, `configs`: the names of the objects outside a preview that it can use.
    - `basic_auth_secret`: a secret with htpasswd lines that protects every route. It is given by name and stored by ID.
    """

    name: str
    domain: str = ""
    max_previews: int = 5
    expire_after: int = 7 * 24 * 3600 * 10**9
    max_tasks: int = 20
    memory_bytes: int = 512 << 20
    nano_cpus: int = 10**9
    max_certificates: int = DEFAULT_MAX_CERTIFICATES
    constraints: list[str] = []
    networks: list[str] = []
    secrets: list[str] = []
    configs: list[str] = []
    basic_auth_secret: str = ""


class PreviewGroup(Object, frozen=True, kw_only=True):
    """Reserves the stack names GROUP-NUMBER. Its own name holds only the variables that its previews inherit."""

    spec: PreviewGroupSpec
    is_max_certificates_set: bool = False  # version 0.6.0 does not record this

    @property
    def has_certificate_limit(self) -> bool:
        """Whether an admin chose `max_certificates`. The default applies only to a domain that production shares."""
        return self.is_max_certificates_set or self.spec.max_certificates != DEFAULT_MAX_CERTIFICATES


class PreviewSpec(Spec, frozen=True, kw_only=True):
    name: str  # of its stack
    group: str


class Preview(Object, frozen=True, kw_only=True):
    """Records one creation of a preview. A pull request that is reopened gets the same name, but a new ID.

    The record is created before or with the first object of its stack, and deleted after the last. While it is `pending_delete`,
    nothing can be added to the stack. Data on nodes can outlast the record, so it carries the record's ID.
    """

    spec: PreviewSpec
    deployed_at: datetime = EPOCH  # when the last deploy started or was committed
    pending_delete: bool = False
