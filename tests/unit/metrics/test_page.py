"""Tests the Prometheus exposition format."""

import subprocess
import sys

from prometheus_client.parser import text_string_to_metric_families as parse

from common.api.metrics import Histogram, MetricsPage


def test_metrics_page_round_trips_through_the_prometheus_parser() -> None:
    seconds = Histogram((0.1, 1.0))
    for value in (0.05, 0.1, 0.5, 7.0):
        seconds.observe(value)
    page = MetricsPage("shoal_")
    page.add_gauge("term", "Term", 3)
    page.add_gauges("tasks", "Tasks", "state", {"running": 2, 'odd"\n': 1})
    page.add_counters("messages", "Messages", ("outcome",), [(("sent",), 5)])
    page.add_histograms("commit_seconds", "Commits", "", {"": seconds})
    page.add_process_metrics()
    families = {family.name: family for family in parse(page.render().decode())}
    assert families["shoal_term"].samples[0].value == 3
    assert {s.labels["state"]: s.value for s in families["shoal_tasks"].samples} == {"running": 2, 'odd"\n': 1}
    assert (families["shoal_messages"].type, families["shoal_messages"].samples[0].name) == (
        "counter",
        "shoal_messages_total",
    )
    samples = families["shoal_commit_seconds"].samples
    buckets = [(s.labels["le"], s.value) for s in samples if s.name.endswith("_bucket")]
    assert buckets == [("0.1", 2), ("1.0", 3), ("+Inf", 4)]
    others = {s.name: s.value for s in samples if not s.name.endswith("_bucket")}
    assert others == {"shoal_commit_seconds_count": 4, "shoal_commit_seconds_sum": 7.65}
    assert families["shoal_resident_memory_bytes"].samples[0].value > 1 << 20


def test_prometheus_client_and_templates_are_imported_lazily() -> None:
    code = "import manager.metrics, worker.daemon, sys; sys.exit(bool({'prometheus_client', 'common.template'} & {*sys.modules}))"
    subprocess.run([sys.executable, "-c", code], check=True)
