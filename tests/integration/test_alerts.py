"""The alert rules in Prometheus' own hands: each alert fires where it should, and only there."""

import subprocess
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml

RULES = Path(__file__).parents[2] / "packaging" / "monitoring" / "alerts.yaml"
DAY = 86400
LEADS = 'shoal_leader{job="shoal", instance="m1"}'
FOLLOWS = 'shoal_leader{job="shoal", instance="m2"}'
Series = dict[str, str]


class Case(NamedTuple):
    """One value a minute: "1+0x60" is 1 for an hour, "0+2x60" grows by 2 each minute. Asked at the end of the hour."""

    summary: str
    labels: dict[str, str]
    fires: Series
    quiet: Series


def of(name: str, instance: str = "m1", **labels: str) -> str:
    known = {"job": "shoal", "instance": instance, **labels}
    return name + "{" + ", ".join(f'{label}="{value}"' for label, value in known.items()) + "}"


def still(value: float) -> str:
    return f"{value:g}+0x60" if abs(value) < 1e6 else f"{value:.0f}+0x60"


def lately(before: float, now: float) -> str:
    """Changed a minute ago."""
    return f"{before:g}+0x58 {now:g} {now:g}"


def tasks(wanted: str, running: str, instance: str = "m1") -> Series:
    return {
        of("shoal_service_tasks_wanted", instance, service="web"): wanted,
        of("shoal_service_tasks_running", instance, service="web"): running,
    }


def commits(*, quick: int, slow: int) -> Series:
    """How many there are in a minute."""
    name = "shoal_commit_seconds_bucket"
    return {
        of(name, le="0.5"): f"0+{quick}x60",
        of(name, le="1.0"): f"0+{quick + slow}x60",
        of(name, le="+Inf"): f"0+{quick + slow}x60",
    }


def certificate(since: float, left: float) -> Series:
    """In days. Prometheus' hour begins at Unix time 0."""
    return {
        of("shoal_worker_certificate_not_before_seconds", certificate="node"): still(3600 - since * DAY),
        of("shoal_worker_certificate_not_after_seconds", certificate="node"): still(3600 + left * DAY),
    }


def backup(hours: int) -> Series:
    """The last good one is so old; one is due every 6 hours."""
    return {
        of("shoal_backup_last_seconds", volume="data"): still(3600 - hours * 3600),
        of("shoal_backup_every_seconds", volume="data"): still(6 * 3600),
    }


def disk(free: float) -> Series:
    return {of("shoal_worker_disk_bytes"): still(1000), of("shoal_worker_disk_free_bytes"): still(free)}


SESSION, UP = of("shoal_worker_session_up"), of("up")
UNREACHABLE = "shoal_managers"
FAILED, REPAIRS = "shoal_service_tasks_failed_total", of("shoal_worker_network_repairs_total", check="bridge")
CLUSTER, SERVICE, NODE = {"job": "shoal"}, {"job": "shoal", "service": "web"}, {"job": "shoal", "instance": "m1"}
CASES = {
    "ShoalNoLeader": Case(
        "The cluster shoal has no leader",
        CLUSTER,
        {SESSION: still(1), LEADS: still(0), FOLLOWS: still(0)},
        {SESSION: still(1), LEADS: lately(1, 0), FOLLOWS: lately(0, 1)},
    ),
    "ShoalManagerUnreachable": Case(
        "Managers of the cluster shoal that cannot be reached: 1",
        CLUSTER,
        {LEADS: still(1), of(UNREACHABLE, reachability="unreachable"): still(1)},
        # A follower that is cut off sees nobody; the leader does.
        {LEADS: still(1), FOLLOWS: still(0), of(UNREACHABLE, reachability="unreachable"): still(0)}
        | {of(UNREACHABLE, "m2", reachability="unreachable"): still(2)},
    ),
    "ShoalNodeDown": Case(
        "The node w1 is down",
        {"job": "shoal", "node": "w1"},
        {LEADS: still(1), of("shoal_node_down", node="w1"): still(1)},
        {LEADS: still(1), of("shoal_node_down", node="w1"): "_x59 1 1"},
    ),
    "ShoalNotAnswering": Case(
        "shoald at m1 does not answer Prometheus",
        NODE,
        {UP: still(0)},
        {UP: lately(1, 0), 'up{job="other", instance="m1"}': still(0)},
    ),
    "ShoalCommitsSlow": Case(
        "Changes by the manager at m1 take 750ms",
        NODE,
        commits(quick=80, slow=20),
        commits(quick=95, slow=5),
    ),
    "ShoalLeaderBehind": Case(
        "The leader at m1 falls behind with its work (scheduler)",
        NODE | {"loop": "scheduler"},
        {of("shoal_loop_backlog", loop="scheduler"): still(500)},
        {of("shoal_loop_backlog", loop="scheduler"): "0+0x50 5000 3000 1000 0 0 0 0 0 0 0"},
    ),
    "ShoalServiceLacksTasks": Case(
        "The service web lacks tasks: 2",
        SERVICE,
        {LEADS: still(1), **tasks(still(3), still(1))},
        # What a manager that was cut off believes does not count.
        {LEADS: still(1), FOLLOWS: still(0), **tasks(still(3), lately(3, 2)), **tasks(still(3), still(0), "m2")},
    ),
    "ShoalTasksFailing": Case(
        "Tasks of the service web fail again and again",
        SERVICE,
        {of(FAILED, service="web"): "0+0.2x60", of(FAILED, "m2", service="web"): "0+0.2x60"},
        {of(FAILED, service="web"): lately(0, 3), of(FAILED, "m2", service="web"): still(100)},
    ),
    "ShoalJobFailed": Case(
        "The last run of the job web failed",
        SERVICE,
        {LEADS: still(1), of("shoal_job_failed", service="web"): lately(0, 1)},
        {LEADS: still(1), FOLLOWS: still(0), of("shoal_job_failed", service="web"): lately(1, 0)}
        | {of("shoal_job_failed", "m2", service="web"): still(1)},
    ),
    "ShoalLoadUnknown": Case(
        "The number of tasks of the service web cannot follow its load",
        SERVICE,
        {LEADS: still(1), of("shoal_service_load_unknown", service="web"): still(1)},
        {LEADS: still(1), of("shoal_service_load_unknown", service="web"): lately(0, 1)},
    ),
    "ShoalWorkerWithoutSession": Case(
        "The node at m1 has no connection to a manager",
        NODE,
        {LEADS: still(1), SESSION: still(0)},
        {LEADS: still(1), SESSION: lately(1, 0)},
    ),
    "ShoalDiskNearlyFull": Case("Only 5% of Shoal's disk is free at m1", NODE, disk(50), disk(150)),
    "ShoalCertificateEnds": Case(
        'The certificate "node" at m1 ends in 20d 0h 0m 0s',
        NODE | {"certificate": "node"},
        certificate(since=70, left=20),
        certificate(since=1, left=1),  # short-lived, and renewed in time
    ),
    "ShoalBackupLate": Case(
        "The last good backup of volume data is 13h 0m 0s old",
        NODE | {"volume": "data"},
        backup(hours=13),
        backup(hours=11),
    ),
    "ShoalNetworkDiffers": Case(
        "The network at m1 is not as it should be, and repairs fail: 2 differences",
        NODE,
        {of("shoal_worker_network_differences"): still(2)},
        {of("shoal_worker_network_differences"): lately(0, 2)},
    ),
    "ShoalNetworkChangedByOthers": Case(
        "Another program changes Shoal's network at m1 again and again (bridge)",
        NODE | {"check": "bridge"},
        {REPAIRS: "0+0x20 1+0x10 2+0x10 3+0x18"},
        {REPAIRS: "0+0x20 40+0x39"},
    ),
}


def promtool(*words: str | Path) -> None:
    done = subprocess.run(["promtool", *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def groups() -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = yaml.safe_load(RULES.read_text())["groups"]
    return found


def test_prometheus_takes_the_rules() -> None:
    promtool("check", "rules", RULES)


def test_every_alert_has_a_case() -> None:
    assert {rule["alert"] for group in groups() for rule in group["rules"]} == CASES.keys()


@pytest.mark.parametrize("alert", CASES)
def test_an_alert_fires_when_it_should_and_only_then(alert: str, tmp_path: Path) -> None:
    rule = next(rule for group in groups() for rule in group["rules"] if rule["alert"] == alert)
    del rule["annotations"]["description"]  # prose
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump({"groups": [{"name": "shoal", "rules": [rule]}]}))
    case = CASES[alert]
    told = {"exp_labels": case.labels | rule["labels"], "exp_annotations": {"summary": case.summary}}
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": name, "values": values} for name, values in series.items()],
            "alert_rule_test": [{"eval_time": "1h", "alertname": alert, "exp_alerts": expected}],
        }
        for series, expected in ((case.fires, [told]), (case.quiet, []))
    ]
    (tmp_path / "tests.yaml").write_text(yaml.safe_dump({"rule_files": ["rules.yaml"], "tests": tests}))
    promtool("test", "rules", tmp_path / "tests.yaml")
