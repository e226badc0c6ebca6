"""Tests that someone learns of a lost quorum: two surviving managers send one alert, and the heartbeats stop."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.cluster import daemon_cluster
from tests.harness.daemon import REPO
from tests.harness.file_search import files_containing
from tests.harness.letterbox import NotificationSink
from tests.harness.wait import until

pytestmark = pytest.mark.slow


def test_lost_quorum_causes_one_alert_and_stops_the_heartbeats(tmp_path: Path) -> None:
    sink = NotificationSink(tmp_path)

    def count_heartbeats() -> int:
        return sum("heartbeat" in message for message in sink.messages())

    def list_outage_types() -> list[str]:
        bodies = [message["body"] for message in sink.messages() if "body" in message]
        return [
            body["Type"]
            for body in bodies
            for alert in (*body["Faults"], *body["Healed"])
            if alert.get("About") == "store"
        ]

    with daemon_cluster(4) as cluster:
        command = cluster[0].inside(sys.executable, "-m", "tests.harness.letterbox", str(tmp_path))
        with subprocess.Popen(command, cwd=REPO) as server:
            try:
                until((tmp_path / "ports").exists, "the receiver is listening")
                url = f"http://127.0.0.1:{json.loads((tmp_path / 'ports').read_text())[0]}"
                cluster[0].shoal("notify", "add", "ops", f"{url}/alerts", "--only", "quorum")
                cluster[0].shoal("notify", "add", "alive", f"{url}/the-secret-path", "--as", "heartbeat")
                until(lambda: count_heartbeats() == 2, "the heartbeat is repeated", timeout=90, every=0.5)

                lost = cluster.daemons[2:]
                for manager in lost:
                    manager.kill()
                until(list_outage_types, "the alert is sent", timeout=180, every=0.5)
                assert count_heartbeats() == 2

                for manager in lost:
                    manager.start()
                until(lambda: "healed" in list_outage_types(), "the resolution is sent", timeout=180, every=0.5)
                assert list_outage_types() == ["fault", "healed"]
                assert count_heartbeats() > 2
                assert not files_containing(cluster[0].directory, b"the-secret-path")
            finally:
                server.terminate()
