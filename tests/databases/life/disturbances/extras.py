"""Defines the services whose tasks must not overlap, or must stay together. Each is a shell script that carries its service's name."""

from typing import Any

from tests.databases.row_cluster import STACK

MIGRATION = f"{STACK}_migrate"
SOLE_WRITER = f"{STACK}_uploads"  # of shared storage
LEDGER = f"{STACK}_ledger"  # writes to the database's volume and to LOG_VOLUME
LOG_VOLUME = f"{STACK}_log"
LEDGER_FILE_PREFIX = "ledger-"
SHARED_DIRECTORY = (
    "/etc/shared"  # each server has its own, because the oracle counts processes instead of reading files
)
STARTUP_DIRECTORY = (
    "/etc/startup"  # on each server; a file in it keeps web servers from starting, or migrations from ending
)

_IDLE = "while :; do sleep 1000; done"
_MIGRATE = "sleep 1; while [ -e /startup/migrating ]; do sleep 0.2; done"
# Each start has its own file on both volumes. As in a database, a record is durable in the log before it is written to the data.
_APPEND_RECORDS = (
    f"file={LEDGER_FILE_PREFIX}$$(date +%s)-$$RANDOM; "
    "while :; do for path in /log/$$file /data/$$file; do echo >>$$path && sync $$path || exit 1; done; sleep 0.1; done"
)


def placement_by_label(service: str) -> dict[str, Any]:
    return {"deploy": {"placement": {"constraints": [f"node.labels.{service}==allowed"]}}}


def _script_service(service: str, image: str, script: str) -> dict[str, Any]:
    return {"image": image, "init": True, "restart": "always", "command": ["sh", "-c", script, service]}


def migration_service(image: str) -> dict[str, Any]:
    options = {"restart": "no", "volumes": [f"{STARTUP_DIRECTORY}:/startup:ro"]}
    return _script_service(MIGRATION, image, _MIGRATE) | options | placement_by_label(MIGRATION)


def sole_writer_service(image: str, version: int) -> dict[str, Any]:
    options = {"environment": [f"VERSION={version}"], "volumes": [f"{SHARED_DIRECTORY}:/shared"]}
    return _script_service(SOLE_WRITER, image, _IDLE) | options | placement_by_label(SOLE_WRITER)


def ledger_service(image: str) -> dict[str, Any]:
    return _script_service(LEDGER, image, _APPEND_RECORDS) | {"volumes": ["data:/data", "log:/log"]}


def sidecar_service(service: str, image: str, owner: str) -> dict[str, Any]:
    return _script_service(service, image, _IDLE) | {"network_mode": f"service:{owner}"}
