"""Exports Prometheus metrics for the HTTP requests that this node's proxy routes to services."""

from __future__ import annotations

from common.api.metrics import MetricsPage
from worker.engine.http_stats import collect_http_stats
from worker.host.node import Engine


async def collect_web_metrics(engine: Engine) -> MetricsPage:
    found = await collect_http_stats(engine)
    statuses = {
        (service, f"{number}xx"): count
        for service, one in found.items()
        for number, count in enumerate(one.counts, start=1)
    }
    made = MetricsPage("shoal_web_")
    made.counters("answers", "Answers of the service's tasks", ("service", "status"), statuses.items())
    failed = [((service,), one.failed) for service, one in found.items()]
    made.counters("errors", "Connections and answers of the service's tasks that failed", ("service",), failed)
    means = {service: one.seconds for service, one in found.items()}
    made.gauges("answer_seconds", "How long the service's tasks took to answer, of late", "service", means)
    return made
