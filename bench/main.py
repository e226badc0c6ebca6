"""Implements the command line of bench/run.

Each NAME is a module of this package whose `main()` returns or yields BenchResults. The options are passed to those that
accept them.
"""

from __future__ import annotations

import argparse
import importlib
import inspect
import logging
import signal
import sys
from collections.abc import Generator, Sequence
from contextlib import closing, nullcontext

import structlog

from bench.figure import TABLE_HEADER, format_json_line, format_table_row
from bench.requirements import missing_programs

_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
BENCHMARKS = (
    "start",
    "restart",
    "service",
    "stack",
    "memory",
    "footprint",
    "idle",
    "api",
    "cli",
    "consensus",
    "managers",
    "etcd_log",
    "scheduler",
    "hollow",
    "hollow_release",
    "hollow_etcd",
    "routed_services",
    "scale",
    "stall",
    "anonymous",
    "failover",
    "app_failover",
    "reboot",
    "outage",
    "server_maintenance",
    "move",
    "compose_import",
    "server_move",
    "recover",
    "backup_download",
    "data_loss",
    "replication_cost",
    "replication_lag",
    "routine_operations",
    "volume_pool",
    "pull",
    "manifest_gets",
    "serve",
    "fanout",
    "overlay",
    "overlay_vms",
    "reach",
    "changes",
    "mesh",
    "build",
    "context",
    "up",
    "development",
    "deploy",
    "backend_release",
    "php_release",
    "project_files",
    "changed_file",
    "remote_up",
    "follow",
    "one_off",
    "previews",
    "web",
    "many_routes",
    "listed_hostnames",
    "web_posts",
    "failing_site",
    "cp",
    "log_search",
    "everyday",
)
_OPTIONS = ("nodes", "tasks", "megabytes", "cycles", "seed", "only", "scale", "rounds", "json")


def main(arguments: Sequence[str]) -> int:
    """Run the benchmarks. The exit code is 2 for an unknown NAME and 1 if a required program is missing."""
    given = _parser().parse_args(arguments)
    names = BENCHMARKS if "all" in given.names else given.names
    if absent := missing_programs(names):
        print(f"bench/run requires {', '.join(absent)}: run `packaging/setup bench` first.", file=sys.stderr)
        return 1
    log_to_stderr()
    options = {name: value for name in _OPTIONS if (value := getattr(given, name)) is not None}
    format_figure = format_json_line if given.json else format_table_row
    for number in _STOP_SIGNALS:
        signal.signal(number, _exit_after_cleanup)
    needs_header = not given.json
    for name in names:
        measure = importlib.import_module(f"bench.{name}").main
        accepted = options.keys() & inspect.signature(measure).parameters.keys()
        figures = measure(**{option: options[option] for option in accepted})
        with closing(figures) if isinstance(figures, Generator) else nullcontext():
            for figure in figures:
                if needs_header:
                    print(TABLE_HEADER)
                    needs_header = False
                print(format_figure(figure), flush=True)
    return 0


def _exit_after_cleanup(number: int, _frame: object) -> None:
    """Unwind the benchmark, whose context managers remove its daemons and mounts. Further signals must not interrupt that."""
    for other in _STOP_SIGNALS:
        signal.signal(other, lambda *_: None)  # unlike SIG_IGN, this is not inherited by the cleanup commands
    print("bench/run: interrupted, waiting for daemons to stop", file=sys.stderr)
    raise SystemExit(128 + number)


def log_to_stderr() -> None:
    """Send Shoal's in-process logs to stderr, since stdout is reserved for results."""
    quiet = structlog.make_filtering_bound_logger(logging.WARNING)
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr), wrapper_class=quiet)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("bench/run")
    parser.add_argument(
        "names", nargs="+", metavar="NAME", choices=(*BENCHMARKS, "all"), help=", ".join((*BENCHMARKS, "all"))
    )
    parser.add_argument("--json", action="store_true", help="Print one JSON object per result")
    parser.add_argument("--nodes", type=int, help="Number of simulated nodes")
    parser.add_argument("--tasks", type=int, help="Number of simulated tasks")
    parser.add_argument("--megabytes", type=int, help="Size of the database of server_move")
    parser.add_argument("--cycles", type=int, help="Number of previews to create and remove")
    parser.add_argument("--seed", type=int, help="Seed of the inputs of everyday (default 1)")
    parser.add_argument("--only", metavar="REGEX", help="Run the rows of everyday whose AREA/NAME matches")
    parser.add_argument("--scale", type=float, help="Factor for the large inputs of everyday (default 1)")
    parser.add_argument("--rounds", type=int, help="Number of runs of each repeatable row of everyday")
    return parser
