"""Parses autoscaling rules such as min=2,max=10,cpu=70%."""

from __future__ import annotations

from collections.abc import Callable
from math import isfinite, nan
from typing import Any

from common.notation.fields import parse_csv_options
from common.notation.units import parse_duration, parse_uint


def parse_percent(text: str) -> int:
    try:
        return parse_uint(text.strip().removesuffix("%"))
    except ValueError:
        raise ValueError(f"invalid percentage {text!r}: expected an integer such as 70%") from None


def parse_finite_float(text: str) -> float:
    try:
        number = float(text)
    except ValueError:
        number = nan
    if not isfinite(number):
        raise ValueError(f"invalid number {text!r}: expected a decimal such as 20 or 0.5")
    return number


KEYS: dict[str, tuple[str, Callable[[str], Any]]] = {
    "min": ("Min", parse_uint),
    "max": ("Max", parse_uint),
    "cpu": ("CPU", parse_percent),
    "memory": ("Memory", parse_percent),
    "url": ("URL", str),
    "metric": ("Metric", str),
    "per_task": ("PerTask", parse_finite_float),
    "down_after": ("DownAfter", parse_duration),
}


def parse_autoscale(text: str) -> dict[str, Any]:
    """Return the given fields of Autoscale, or {} for `none`, which disables autoscaling. Raises ValueError."""
    if text == "none":
        return {}
    names = {key.replace("_", "-"): key for key in KEYS}
    rule = {}
    for name, value in parse_csv_options(text, names):
        field, parse = KEYS[names[name]]
        rule[field] = parse(value or "")
    return rule
