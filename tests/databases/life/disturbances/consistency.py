"""Checks what a disturbance did to the application's data, and to tasks that must not overlap. Each check raises LabError."""

from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise

from tests.databases.life.disturbances.recording import Sample
from tests.databases.life.site import require


def require_no_overlap(samples: Sequence[Sample], service: str) -> None:
    """Require that the service never had two processes. A sample takes time, so both must be in two consecutive ones."""
    for earlier, later in pairwise(samples):
        lasting = earlier.instances & later.instances
        hosts = sorted(instance.host.name for instance in lasting if instance.service == service)
        require(len(hosts) <= 1, f"{service} ran on {hosts} after {later.at - samples[0].at:.0f} s")


def require_at_most_runs(samples: Sequence[Sample], service: str, limit: int) -> None:
    runs = {instance for sample in samples for instance in sample.instances if instance.service == service}
    hosts = sorted(run.host.name for run in runs)
    require(len(runs) <= limit, f"{service} was deployed {limit} times, but ran on {hosts}")


def require_one_moment(log: Mapping[str, int], data: Mapping[str, int]) -> None:
    """Require that each of the ledger's files has as many records on the data volume as in the log, or one fewer."""
    for file in sorted({*log, *data}):
        logged = log.get(file, 0)
        written = data.get(file, 0)
        require(logged - written in (0, 1), f"{file} has {logged} records in the log, and {written} in the data")


def require_bounded_loss(acknowledged_at: Collection[float], limit: float) -> None:
    """Require that the lost writes were acknowledged within `limit` seconds."""
    span = max(acknowledged_at, default=0) - min(acknowledged_at, default=0)
    require(span <= limit, f"the failover has lost {span:.0f} s of writes (limit: {limit:.0f} s)")
