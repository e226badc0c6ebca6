"""Runs a real Prometheus that scrapes daemons on UNIX sockets and evaluates the project's alert rules with shortened durations."""

import json
import re
import signal
import socket
import socketserver
import subprocess
import threading
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import yaml

from tests.harness.ports import free_port
from tests.harness.wait import until

RULES = Path(__file__).parents[2] / "packaging" / "monitoring" / "alerts.yaml"
# divisors of `for:` durations and range windows
FOR_DIVISOR, RANGE_DIVISOR = (
    60,
    20,
)
_SECONDS_PER_UNIT = {"m": 60, "h": 3600}
SocketLocator = Callable[[], Path]  # returns a daemon's socket, which moves when its host restarts


class Prometheus:
    def __init__(self, port: int) -> None:
        self._port = port

    def call_api(self, path: str) -> Any:
        with urllib.request.urlopen(f"http://127.0.0.1:{self._port}/api/v1/{path}", timeout=30) as response:
            return json.load(response)["data"]

    def firing(self) -> list[dict[str, str]]:
        """Return the labels of all firing alerts, including `alertname`."""
        return [alert["labels"] for alert in self.call_api("alerts")["alerts"] if alert["state"] == "firing"]

    def until_fires(self, alert: str, cause: Callable[[], object] = lambda: None, **labels: str) -> None:
        """Wait until the alert fires, calling `cause` before each poll."""
        expected = {"alertname": alert, **labels}.items()

        def fires() -> bool:
            cause()
            return any(expected <= actual.items() for actual in self.firing())

        until(fires, f"{alert} fires", timeout=180, every=0.5)


@contextmanager
def prometheus(directory: Path, jobs: Mapping[str, Mapping[str, SocketLocator]]) -> Iterator[Prometheus]:
    """Run Prometheus. `jobs` maps each job name to its instances by name."""
    with ExitStack() as stack:
        scraped = [
            {"job_name": job, "static_configs": [_target(stack.enter_context(_relay_metrics(locate_socket)), name)]}
            for job, instances in jobs.items()
            for name, locate_socket in instances.items()
        ]
        by_job: dict[str, dict[str, Any]] = {}
        for entry in scraped:
            by_job.setdefault(entry["job_name"], {**entry, "static_configs": []})["static_configs"] += entry[
                "static_configs"
            ]
        (directory / "rules.yaml").write_text(shorten_durations(RULES.read_text()))
        config = {
            "global": {"scrape_interval": "3s", "scrape_timeout": "3s", "evaluation_interval": "1s"},
            "rule_files": [str(directory / "rules.yaml")],
            "scrape_configs": [*by_job.values()],
        }
        (directory / "prometheus.yaml").write_text(yaml.safe_dump(config))
        port = free_port()
        flags = (f"--storage.tsdb.path={directory}/data", f"--web.listen-address=127.0.0.1:{port}")
        with open(directory / "log", "wb") as log:
            process = subprocess.Popen(
                ["prometheus", f"--config.file={directory}/prometheus.yaml", *flags], stdout=log, stderr=log
            )
        server = Prometheus(port)
        try:
            until(lambda: _is_ready(port), "Prometheus is ready")
            yield server
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(60)


def shorten_durations(rules: str) -> str:
    """Return the rules with shorter durations and unchanged thresholds."""

    def divide_by(factor: int) -> Callable[[re.Match[str]], str]:
        return lambda match: f"{match[1]}{int(match[2]) * _SECONDS_PER_UNIT[match[3]] // factor}s"

    rules = re.sub(r"(\[)(\d+)([mh])(?=\])", divide_by(RANGE_DIVISOR), rules)
    return re.sub(r"(for: )(\d+)([mh])\b", divide_by(FOR_DIVISOR), rules)


def _target(port: int, name: str) -> dict[str, Any]:
    return {"targets": [f"127.0.0.1:{port}"], "labels": {"instance": name}}


def _is_ready(port: int) -> bool:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/-/ready", timeout=30):
            return True
    except OSError:
        return False


@contextmanager
def _relay_metrics(locate_socket: SocketLocator) -> Iterator[int]:
    """Yield a loopback port that relays /metrics from the socket, and closes connections if the daemon is down."""

    class RelayHandler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            self.request.recv(65536)
            try:
                with socket.socket(socket.AF_UNIX) as daemon:
                    daemon.settimeout(10)
                    daemon.connect(str(locate_socket()))
                    daemon.sendall(b"GET /metrics HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n")
                    while data := daemon.recv(65536):
                        self.request.sendall(data)
            except Exception:  # noqa: BLE001 - any error means that the node is down
                return

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads = True

    with Server(("127.0.0.1", 0), RelayHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
