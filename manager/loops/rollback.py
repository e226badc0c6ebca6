"""Performs automatic rollbacks, for the updater and for updates whose dependencies have failed."""

from __future__ import annotations

from common.model import Service
from manager.store.base import Change, PutObject, StoreView
from manager.validation.admission import admit_automatic_rollback


def roll_back_update(view: StoreView, service: Service, message: str) -> list[Change]:
    """Return the changes that restore the service's last stable version. Raises ShoalError if admission rejects it."""
    return [PutObject(admit_automatic_rollback(view, service, message))]
