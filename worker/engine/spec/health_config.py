"""Validates health check settings and applies Docker's defaults."""

from __future__ import annotations

from common.errors import InvalidArgument
from common.model.shared import HealthConfig

_TEST_TYPES = ("CMD", "CMD-SHELL")
_MIN_DURATION = 1_000_000  # nanoseconds
_DURATION_FIELDS = ("interval", "timeout", "start_period", "start_interval")
_DEFAULT_DURATIONS = {"interval": 30.0, "timeout": 30.0, "start_period": 0.0, "start_interval": 5.0}  # seconds


def validate_healthcheck(health: HealthConfig | None) -> None:
    if health is None:
        return
    kind = health.test[:1]
    if kind in (["CMD"], ["CMD-SHELL"]) and len(health.test) < 2:
        raise InvalidArgument(f"health check {kind[0]} has no command")
    for field in _DURATION_FIELDS:
        value = getattr(health, field)
        if value and value < _MIN_DURATION:
            raise InvalidArgument(f"{field.title().replace('_', '')} in Healthcheck cannot be less than 1ms")
    if health.retries < 0:
        raise InvalidArgument("Retries in Healthcheck cannot be negative")


def health_warnings(health: HealthConfig | None) -> list[str]:
    """Return a warning if the check's type is unknown. As in Docker, such a check is ignored."""
    if health is None or not health.test or health.test[0] in ("NONE", *_TEST_TYPES):
        return []
    return [f"Unknown healthcheck type {health.test[0]!r} (expected 'CMD'): the health check is disabled"]


def is_healthcheck_enabled(health: HealthConfig | None) -> bool:
    return health is not None and bool(health.test) and health.test[0] in _TEST_TYPES


def healthcheck_seconds(health: HealthConfig, field: str) -> float:
    """Return the duration `field` in seconds, or its default if it is unset."""
    value: int = getattr(health, field)
    return value / 1e9 if value else _DEFAULT_DURATIONS[field]


def healthcheck_retries(health: HealthConfig) -> int:
    return health.retries or 3
