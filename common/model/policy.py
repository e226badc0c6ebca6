"""Defines the access policy that every field of a service, route and volume declares in its annotation.

    hostname: Plain[str] = ""
    privileged: AdminOnly[bool] = False
    url: Annotated[str, Policy(effect=Effect.CONNECTS, mask=Mask.URL_QUERY)] = ""

manager/validation/confinement_policy.py enforces the declarations for the deploy role, and common/auth/redaction.py applies them to
responses for the view role. The fields inside an admin-only field need no declaration.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from functools import cache
from typing import Annotated, Any, NamedTuple, TypeVar, get_args, get_type_hints

import msgspec

T = TypeVar("T")


class Setter(Enum):
    """Names the role that is allowed to set a field to a value other than its default."""

    DEPLOY = auto()  # admins and the users of the stack
    ADMIN = auto()
    MANAGER = auto()  # managers derive the value


class Rule(Enum):
    """Names a check that a deploy user's value must pass. It applies to each item of a list and to each value of a map."""

    REFERENCE = auto()  # a network, secret or config that the user owns or an admin has shared
    HOSTNAME = auto()
    HOSTNAME_LIST = auto()
    IMAGE = auto()
    CONTAINER_NAME = auto()
    NAMESPACE_OWNER = auto()  # allows `service:NAME` in an admin-only field, for one of the user's services
    MOUNT = auto()
    ATTACHMENT = auto()
    LOG_DRIVER = auto()
    CAPABILITY = auto()
    NOT_NEGATIVE = auto()


class Effect(Enum):
    """Describes what a field does in a task's container. Changing such a field requires permission to enter the container."""

    RUNS_CODE = auto()
    CONNECTS = auto()  # opens connections to or from the container, or controls access to them


class Mask(Enum):
    """Selects the part of a value that the view role does not see."""

    ALL = auto()
    VALUES = auto()  # of a map, or of NAME=VALUE items
    OPTIONS = auto()  # the values of driver options, except sizes and types
    PASSWORDS = auto()  # of USER:HASH items
    URL_QUERY = auto()
    LABELS = auto()  # the values of labels that hold credentials or masked route settings


@dataclass(frozen=True, kw_only=True)
class Policy:
    """Declares which role can set a field, what the field does and how it is masked.

    `allowed` lists the values of an admin-only field that deploy users can set anyway. `noun` names the field in errors.
    """

    setter: Setter = Setter.DEPLOY
    allowed: tuple[object, ...] = ()
    rule: Rule | None = None
    effect: Effect | None = None
    mask: Mask | None = None
    noun: str = ""


Plain = Annotated[T, Policy()]
AdminOnly = Annotated[T, Policy(setter=Setter.ADMIN)]
Derived = Annotated[T, Policy(setter=Setter.MANAGER)]
RunsCode = Annotated[T, Policy(effect=Effect.RUNS_CODE)]
Connects = Annotated[T, Policy(effect=Effect.CONNECTS)]
Reference = Annotated[T, Policy(rule=Rule.REFERENCE)]
Masked = Annotated[T, Policy(mask=Mask.ALL)]
Labels = Annotated[dict[str, str], Policy(mask=Mask.LABELS)]
DriverOptions = Annotated[dict[str, str], Policy(mask=Mask.OPTIONS)]
Environment = Annotated[list[str], Policy(effect=Effect.RUNS_CODE, mask=Mask.VALUES)]


class DeclaredField(NamedTuple):
    """Describes a field with a policy. `key` is its name in JSON, and `struct` is the Struct type that it holds, if any."""

    name: str
    key: str
    default: Any
    policy: Policy
    struct: type[msgspec.Struct] | None

    @property
    def noun(self) -> str:
        return self.policy.noun or self.name.replace("_", " ")


@cache
def declared_fields(kind: type[msgspec.Struct]) -> tuple[DeclaredField, ...]:
    hints = get_type_hints(kind, include_extras=True)
    return tuple(
        DeclaredField(field.name, field.encode_name, _default_value(field), policy, _find_struct(hints[field.name]))
        for field in msgspec.structs.fields(kind)
        for policy in get_args(hints[field.name])
        if isinstance(policy, Policy)
    )


def _default_value(field: msgspec.structs.FieldInfo) -> Any:
    return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()


def _find_struct(hint: Any) -> type[msgspec.Struct] | None:
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        return hint
    return next(filter(None, map(_find_struct, get_args(hint))), None)
