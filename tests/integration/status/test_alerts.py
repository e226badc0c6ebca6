"""Checks with promtool that each alert rule fires when it should, and only then."""

import subprocess
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml

RULES = Path(__file__).parents[3] / "packaging" / "monitoring" / "alerts.yaml"
DAY = 86400
M1_IS_LEADER = 'shoal_leader{job="shoal", instance="m1"}'
M2_IS_LEADER = 'shoal_leader{job="shoal", instance="m2"}'
Series = dict[str, str]


class Case(NamedTuple):
    """Holds the input series for one alert, which is evaluated after one hour.

    Series have one sample per minute: "1+0x60" stays at 1, and "0+2x60" grows by 2 each minute.
    """

    summary: str
    labels: dict[str, str]
    fires: Series
    quiet: Series


def metric(name: str, instance: str = "m1", **labels: str) -> str:
    all_labels = {"job": "shoal", "instance": instance, **labels}
    return name + "{" + ", ".join(f'{label}="{value}"' for label, value in all_labels.items()) + "}"


def constant(value: float) -> str:
    return f"{value:g}+0x60" if abs(value) < 1e6 else f"{value:.0f}+0x60"


def just_changed(before: float, now: float) -> str:
    """Return a series that changed one minute ago."""
    return f"{before:g}+0x58 {now:g} {now:g}"


def tasks(desired: str, running: str, instance: str = "m1") -> Series:
    return {
        metric("shoal_service_tasks_wanted", instance, service="web"): desired,
        metric("shoal_service_tasks_running", instance, service="web"): running,
    }


def commits(*, quick: int, slow: int) -> Series:
    """Return histogram series with the given numbers of commits per minute."""
    name = "shoal_commit_seconds_bucket"
    return {
        metric(name, le="0.5"): f"0+{quick}x60",
        metric(name, le="1.0"): f"0+{quick + slow}x60",
        metric(name, le="+Inf"): f"0+{quick + slow}x60",
    }


def certificate(since: float, left: float) -> Series:
    """Return series for a certificate, with its age and remaining validity in days. promtool's clock starts at Unix time 0."""
    return {
        metric("shoal_worker_certificate_not_before_seconds", certificate="node"): constant(3600 - since * DAY),
        metric("shoal_worker_certificate_not_after_seconds", certificate="node"): constant(3600 + left * DAY),
    }


def backup(hours: int) -> Series:
    """Return series for a backup that last succeeded `hours` ago and is due every 6 hours."""
    return {
        metric("shoal_backup_last_seconds", volume="data"): constant(3600 - hours * 3600),
        metric("shoal_backup_every_seconds", volume="data"): constant(6 * 3600),
    }


def disk(free: float) -> Series:
    return {metric("shoal_worker_disk_bytes"): constant(1000), metric("shoal_worker_disk_free_bytes"): constant(free)}


SESSION, UP = metric("shoal_worker_session_up"), metric("up")
UNREACHABLE = "shoal_managers"
FAILED, REPAIRS = "shoal_service_tasks_failed_total", metric("shoal_worker_network_repairs_total", check="bridge")
CLUSTER, SERVICE, NODE = {"job": "shoal"}, {"job": "shoal", "service": "web"}, {"job": "shoal", "instance": "m1"}
CASES = {
    "ShoalNoLeader": Case(
        "Cluster shoal has no leader",
        CLUSTER,
        {SESSION: constant(1), M1_IS_LEADER: constant(0), M2_IS_LEADER: constant(0)},
        {SESSION: constant(1), M1_IS_LEADER: just_changed(1, 0), M2_IS_LEADER: just_changed(0, 1)},
    ),
    "ShoalManagerUnreachable": Case(
        "Cluster shoal has 1 unreachable manager(s)",
        CLUSTER,
        {M1_IS_LEADER: constant(1), metric(UNREACHABLE, reachability="unreachable"): constant(1)},
        # A partitioned follower sees its peers as unreachable; only the leader's view counts.
        {
            M1_IS_LEADER: constant(1),
            M2_IS_LEADER: constant(0),
            metric(UNREACHABLE, reachability="unreachable"): constant(0),
        }
        | {metric(UNREACHABLE, "m2", reachability="unreachable"): constant(2)},
    ),
    "ShoalNodeDown": Case(
        "Node w1 is down",
        {"job": "shoal", "node": "w1"},
        {M1_IS_LEADER: constant(1), metric("shoal_node_down", node="w1"): constant(1)},
        {M1_IS_LEADER: constant(1), metric("shoal_node_down", node="w1"): "_x59 1 1"},
    ),
    "ShoalNotAnswering": Case(
        "Prometheus cannot scrape shoald at m1",
        NODE,
        {UP: constant(0)},
        {UP: just_changed(1, 0), 'up{job="other", instance="m1"}': constant(0)},
    ),
    "ShoalCommitsSlow": Case(
        "90th percentile commit latency on manager m1 is 750ms",
        NODE,
        commits(quick=80, slow=20),
        commits(quick=95, slow=5),
    ),
    "ShoalLeaderBehind": Case(
        "Control loop scheduler on leader m1 is falling behind",
        NODE | {"loop": "scheduler"},
        {metric("shoal_loop_backlog", loop="scheduler"): constant(500)},
        {metric("shoal_loop_backlog", loop="scheduler"): "0+0x50 5000 3000 1000 0 0 0 0 0 0 0"},
    ),
    "ShoalServiceLacksTasks": Case(
        "Service web is missing 2 task(s)",
        SERVICE,
        {M1_IS_LEADER: constant(1), **tasks(constant(3), constant(1))},
        # The view of a partitioned manager is ignored.
        {
            M1_IS_LEADER: constant(1),
            M2_IS_LEADER: constant(0),
            **tasks(constant(3), just_changed(3, 2)),
            **tasks(constant(3), constant(0), "m2"),
        },
    ),
    "ShoalTasksFailing": Case(
        "Tasks of service web are failing repeatedly",
        SERVICE,
        {metric(FAILED, service="web"): "0+0.2x60", metric(FAILED, "m2", service="web"): "0+0.2x60"},
        {metric(FAILED, service="web"): just_changed(0, 3), metric(FAILED, "m2", service="web"): constant(100)},
    ),
    "ShoalJobFailed": Case(
        "The last run of job web failed",
        SERVICE,
        {M1_IS_LEADER: constant(1), metric("shoal_job_failed", service="web"): just_changed(0, 1)},
        {
            M1_IS_LEADER: constant(1),
            M2_IS_LEADER: constant(0),
            metric("shoal_job_failed", service="web"): just_changed(1, 0),
        }
        | {metric("shoal_job_failed", "m2", service="web"): constant(1)},
    ),
    "ShoalLoadUnknown": Case(
        "The autoscaler cannot measure the load of service web",
        SERVICE,
        {M1_IS_LEADER: constant(1), metric("shoal_service_load_unknown", service="web"): constant(1)},
        {M1_IS_LEADER: constant(1), metric("shoal_service_load_unknown", service="web"): just_changed(0, 1)},
    ),
    "ShoalWorkerWithoutSession": Case(
        "Node m1 is not connected to a manager",
        NODE,
        {M1_IS_LEADER: constant(1), SESSION: constant(0)},
        {M1_IS_LEADER: constant(1), SESSION: just_changed(1, 0)},
    ),
    "ShoalDiskNearlyFull": Case("Shoal's data disk on m1 has only 5% free", NODE, disk(50), disk(150)),
    "ShoalDiskPressure": Case(
        "Node m1 is under disk pressure",
        NODE,
        {metric("shoal_worker_disk_pressure"): constant(1)},
        {metric("shoal_worker_disk_pressure"): "0x59 1"},
    ),
    "ShoalCertificateEnds": Case(
        'Certificate "node" on m1 expires in 20d 0h 0m 0s',
        NODE | {"certificate": "node"},
        certificate(since=70, left=20),
        certificate(since=1, left=1),  # short-lived, not yet due for renewal
    ),
    "ShoalVolumeDataLost": Case(
        "Volume data continued without some of its data",
        {"job": "shoal", "volume": "data"},
        {metric("shoal_volume_losses", volume="data"): just_changed(0, 1)},
        {metric("shoal_volume_losses", volume="data"): just_changed(1, 0)},
    ),
    "ShoalReplicationLagging": Case(
        "The newest replica of volume data is 4m 0s old",
        {"job": "shoal", "volume": "data"},
        {metric("shoal_volume_replication_lag_seconds", volume="data"): constant(240)},
        {metric("shoal_volume_replication_lag_seconds", volume="data"): constant(70)},
    ),
    "ShoalBackupLate": Case(
        "The last successful backup of volume data is 13h 0m 0s old",
        NODE | {"volume": "data"},
        backup(hours=13),
        backup(hours=11),
    ),
    "ShoalNetworkDiffers": Case(
        "Automatic repair failed for 2 network problem(s) on m1",
        NODE,
        {metric("shoal_worker_network_differences"): constant(2)},
        {metric("shoal_worker_network_differences"): just_changed(0, 2)},
    ),
    "ShoalNetworkChangedByOthers": Case(
        "Another process keeps changing Shoal's network configuration on m1 (bridge)",
        NODE | {"check": "bridge"},
        {REPAIRS: "0+0x20 1+0x10 2+0x10 3+0x18"},
        {REPAIRS: "0+0x20 40+0x39"},
    ),
}


def promtool(*args: str | Path) -> None:
    result = subprocess.run(["promtool", *args], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def rule_groups() -> list[dict[str, Any]]:
    groups: list[dict[str, Any]] = yaml.safe_load(RULES.read_text())["groups"]
    return groups


def test_promtool_accepts_the_rules() -> None:
    promtool("check", "rules", RULES)


def test_every_alert_has_a_case() -> None:
    assert {rule["alert"] for group in rule_groups() for rule in group["rules"]} == CASES.keys()


@pytest.mark.parametrize("alert", CASES)
def test_alert_fires_only_under_its_condition(alert: str, tmp_path: Path) -> None:
    rule = next(rule for group in rule_groups() for rule in group["rules"] if rule["alert"] == alert)
    del rule["annotations"]["description"]  # not checked
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump({"groups": [{"name": "shoal", "rules": [rule]}]}))
    case = CASES[alert]
    expected_alert = {"exp_labels": case.labels | rule["labels"], "exp_annotations": {"summary": case.summary}}
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": name, "values": values} for name, values in series.items()],
            "alert_rule_test": [{"eval_time": "1h", "alertname": alert, "exp_alerts": expected}],
        }
        for series, expected in ((case.fires, [expected_alert]), (case.quiet, []))
    ]
    (tmp_path / "tests.yaml").write_text(yaml.safe_dump({"rule_files": ["rules.yaml"], "tests": tests}))
    promtool("test", "rules", tmp_path / "tests.yaml")
