"""Maps each log driver's name to its factory and the options it accepts."""

from __future__ import annotations

from worker.runtime.logdrivers import fluentd, gelf, journald, syslog
from worker.runtime.logdrivers.base import LogDriverFactory

LOG_DRIVERS: dict[str, tuple[LogDriverFactory, tuple[str, ...]]] = {
    "syslog": (syslog.SyslogDriver, syslog.OPTIONS),
    "journald": (journald.JournaldDriver, journald.OPTIONS),
    "fluentd": (fluentd.FluentdDriver, fluentd.OPTIONS),
    "gelf": (gelf.GelfDriver, gelf.OPTIONS),
}
