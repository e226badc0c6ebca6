"""x-shoal of a compose file's volume → labels of the mounts that use it (common/volumelabels.py)."""

from __future__ import annotations

import shlex
from typing import Any

from common.compose.faults import Fault
from common.compose.keys import check_keys
from common.compose.values import Reader, fields, switch, text, words
from common.model.shared import ALLOWED, EMPTY
from common.notation.backups import backup_text
from common.volumelabels import PREFIX, home_spec


def _switch(value: Any, where: str) -> str:
    return "on" if switch(value, where) else "off"


def _command(value: Any, where: str) -> str:
    return shlex.join(words(value, where))


def _backup(value: Any, where: str) -> str:
    try:
        return backup_text(value)
    except ValueError as error:
        raise Fault(where, str(error)) from None


_KEYS: dict[str, tuple[str, Reader]] = {
    "copies": (f"{PREFIX}copies", text),
    "after": (f"{PREFIX}after", text),
    "pause": (f"{PREFIX}pause", _switch),
    "before": (f"{PREFIX}before", _command),
    "behind": (f"{PREFIX}behind", _command),
    "backup": (f"{PREFIX}backup", _backup),
}


def data_labels(entry: dict[str, Any], where: str) -> dict[str, str]:
    """Raises Fault. `where`: the volume's place in the file."""
    place = f"{where}.x-shoal"
    own = check_keys(entry.get("x-shoal"), ("empty", *_KEYS), place)
    found: dict[str, str] = fields(own, _KEYS, place)
    for label, value in found.items():
        try:
            home_spec("", {label: value})
        except ValueError as error:
            key = label.removeprefix(PREFIX)
            raise Fault(f"{place}.{key}", str(error).removeprefix(f"{label}: ")) from None
    for other, why in (("driver_opts", "what they lead to is on no node"), ("external", "write its `name` instead")):
        if found and entry.get(other):
            raise Fault(place, f"{', '.join(own)} cannot stand beside {other}: {why}")
    return {**found, **_empty(own, found, place)}


def _empty(own: dict[str, Any], found: dict[str, str], place: str) -> dict[str, str]:
    wish = text(own.get("empty"), f"{place}.empty")
    if wish not in ("", ALLOWED):
        raise Fault(f"{place}.empty", f"{wish!r} is not known: write {ALLOWED}, or leave it out")
    if wish and found.keys() == {f"{PREFIX}after"}:
        return {f"{PREFIX}anew": "on"}
    if wish and found:
        raise Fault(f"{place}.empty", "a volume with which tasks may begin empty has no data to keep: leave one out")
    return {EMPTY: ALLOWED} if wish else {}
