"""The first stage of admission: converts a service spec to the one form that is stored."""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Cluster, ServiceMode, ServiceSpec
from common.validation.spelling import normalize_spelling
from common.web.service_routes import own_traefik_labels
from manager.state.tasks.slots import desired_replicas, total_completions
from manager.store.base import StoreView


def normalize_spec(view: StoreView, spec: ServiceSpec, previous: ServiceSpec) -> ServiceSpec:
    """Return the stored form of `spec`, which replaces `previous`. Invalid values are left for validation to report."""
    return replace(
        normalize_spelling(spec, previous),
        mode=_with_job_defaults(spec.mode),
        traefik=uses_traefik_labels(view, spec),
    )


def uses_traefik_labels(view: StoreView, spec: ServiceSpec) -> bool:
    """Return whether the spec has Traefik labels and the cluster enables them.

    The result is stored in `ServiceSpec.traefik`, so that code that reads a spec does not need the cluster setting.
    """
    return any(cluster.web.traefik for cluster in view.all(Cluster)) and bool(own_traefik_labels(spec))


def _with_job_defaults(mode: ServiceMode) -> ServiceMode:
    job = mode.replicated_job
    if job is None:
        return mode
    return replace(
        mode,
        replicated_job=replace(job, max_concurrent=desired_replicas(mode), total_completions=total_completions(mode)),
    )
