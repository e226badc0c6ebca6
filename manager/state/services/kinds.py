"""Tells a stack's servers from its jobs. A service that restarts only after a failure can be either, so it is neither until it ends."""

from __future__ import annotations

from common.model import Service
from manager.state.services.dependencies import is_awaited_to_complete
from manager.state.services.policy import is_exposed
from manager.state.tasks.slots import has_job_mode, restart_policy
from manager.store.base import StoreView


def is_server(service: Service) -> bool:
    """A server always restarts, or has a schedule, a published port or a route."""
    always_restarts = restart_policy(service).condition == "any" and not has_job_mode(service)
    return always_restarts or service.spec.schedule is not None or is_exposed(service.spec)


def is_job(service: Service) -> bool:
    """A job is no server, and runs once: it has a job's mode, or no restart policy."""
    return not is_server(service) and (has_job_mode(service) or restart_policy(service).condition == "none")


def runs_to_completion(view: StoreView, service: Service) -> bool:
    """Return whether the files declare that the service exits: it has a job's mode, or another service waits for its completion."""
    return has_job_mode(service) or is_awaited_to_complete(view, service)
