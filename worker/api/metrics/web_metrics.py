"""Exports Prometheus metrics for the HTTP requests that this node's proxy routes to services."""

from __future__ import annotations

from common.api.metrics import MetricsPage
from worker.engine.http_stats import collect_http_stats
from worker.proxy.proxy import WebProxy


async def collect_web_metrics(proxy: WebProxy) -> MetricsPage:
    by_service = await collect_http_stats(proxy)
    statuses = {
        (service, f"{number}xx"): count
        for service, stats in by_service.items()
        for number, count in enumerate(stats.counts, start=1)
    }
    page = MetricsPage("shoal_web_")
    page.add_counters(
        "answers", "HTTP responses from the service's tasks, by status class", ("service", "status"), statuses.items()
    )
    failed = [((service,), stats.failed) for service, stats in by_service.items()]
    page.add_counters("errors", "Failed connections to and responses from the service's tasks", ("service",), failed)
    means = {service: stats.mean_latency for service, stats in by_service.items()}
    page.add_gauges(
        "answer_seconds", "Recent average response time of the service's tasks, in seconds", "service", means
    )
    return page
