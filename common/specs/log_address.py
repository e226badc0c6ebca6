"""Recognizes a log driver that sends to a port of its own node."""

from __future__ import annotations

from urllib.parse import urlsplit

from common.model import TaskSpec

_DEFAULT_PORTS = {"syslog": 514, "fluentd": 24224, "gelf": 12201}
_DEFAULT_ADDRESSES = {"fluentd": "localhost"}


def find_loopback_log_port(template: TaskSpec) -> int | None:
    driver = template.log_driver
    if driver is None or driver.name not in _DEFAULT_PORTS:
        return None

    address = driver.options.get(f"{driver.name}-address") or _DEFAULT_ADDRESSES.get(driver.name, "")
    try:
        url = urlsplit(address if "://" in address else f"tcp://{address}")
        port = url.port or _DEFAULT_PORTS[driver.name]
    except ValueError:  # the node reports it
        return None
    host = url.hostname or ""
    return port if host in ("localhost", "::1") or host.startswith("127.") else None
