"""Recognizes well-known kinds of software by the words in a service's name, image and command, and by the programs that it runs."""

from __future__ import annotations

import re
from collections.abc import Set as AbstractSet

from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, ServiceSpec
from common.programs import PROXY_PROGRAMS, SERVER_PROGRAMS, WORKER_PROGRAMS
from common.web.service_routes import explicit_web_routes

_DATA_STORE_WORDS = {
    "activemq", "beanstalkd", "broker", "cache", "cassandra", "clickhouse", "cockroach", "consul", "couchdb", "database", "db",
    "dragonfly", "elasticsearch", "etcd", "influxdb", "kafka", "keydb", "mariadb", "meilisearch", "memcached", "minio", "mongo",
    "mongodb", "mosquitto", "mssql", "mysql", "nats", "opensearch", "postgis", "postgres", "postgresql", "qdrant", "rabbitmq",
    "redis", "redpanda", "solr", "typesense", "valkey", "zookeeper",
}  # fmt: skip
_MONITORING_WORDS = {
    "alloy", "collector", "exporter", "gatus", "kuma", "metrics", "netdata", "prometheus", "telegraf", "vmagent",
}  # fmt: skip
_BACKGROUND_WORDS = WORKER_PROGRAMS | {
    "beat", "bot", "clock", "consume", "consumer", "cron", "crond", "horizon", "huey", "jobs", "qcluster", "queue", "rqworker",
    "schedule", "scheduler", "supercronic", "tasks", "worker", "workers",
}  # fmt: skip
_PROXY_WORDS = PROXY_PROGRAMS | {"apache", "kong", "proxy", "swag", "varnish"}
_SERVER_NAME_WORDS = {"api", "app", "backend", "fpm", "frontend", "php", "server", "site", "web"}
_SHORT_TIMEOUT_PROXIES = {"caddy", "envoy", "haproxy", "varnish", "varnishd"}
_OPTION_OR_WORKER_CLASS = re.compile(r"(?<!\S)-[\w-]+|(?<=corn)[._]workers?")  # --workers, uvicorn.workers

_DATA_STORE_IMAGES = _DATA_STORE_WORDS - {"broker", "cache", "database", "db"} | {"eclipse-mosquitto", "redis-stack"}
_DATA_STORE_ONLY_PORTS = {1433, 1521, 1883, 3306, 4222, 5432, 5672, 6379, 11211, 11300, 26257, 27017}
_POOLER_WORDS = {"pgbouncer", "pgcat", "pgpool", "proxysql", "socat"}
_WORKER_COMMAND = re.compile(
    r"(?:^|[\s/])(?:celery\s(?:.*\s)?(?:worker|beat)|rq\sworker|rqworker|rqscheduler|qcluster|run_huey|dramatiq|sidekiq"
    r"|resque:work|artisan\s(?:queue:work|queue:listen|schedule:work|horizon)|messenger:consume|supercronic)(?:\s|$)"
)


def must_run_alone(spec: ServiceSpec) -> bool:
    """Return whether the service is certainly a data store, queue worker or scheduler. A name proves nothing: `jobs` may be a site."""
    return _image_name(spec) in _DATA_STORE_IMAGES or _publishes_only_data_ports(spec) or _runs_only_worker(spec)


def _publishes_only_data_ports(spec: ServiceSpec) -> bool:
    ports = {port.target_port for port in spec.endpoint_spec.ports} if spec.endpoint_spec else set()
    if not ports or not ports <= _DATA_STORE_ONLY_PORTS:
        return False
    return not any(explicit_web_routes(spec)) and _identifying_words(spec).isdisjoint(_PROXY_WORDS | _POOLER_WORDS)


def _runs_only_worker(spec: ServiceSpec) -> bool:
    steps = re.split(r"&&|[;\n]", _command(spec).strip())
    has_background_step = any(re.search("(?<!>)&", step) for step in steps)
    has_server = not _command_words(spec).isdisjoint({"flower", "serve", *SERVER_PROGRAMS})
    return not has_background_step and not has_server and bool(_WORKER_COMMAND.search(steps[-1]))


def is_infrastructure(spec: ServiceSpec) -> bool:
    return bool(_identifying_words(spec) & (_DATA_STORE_WORDS | _MONITORING_WORDS))


def is_reverse_proxy(spec: ServiceSpec, programs: AbstractSet[str]) -> bool:
    """A container that runs nginx next to PHP is an application."""
    runs_only_proxy = bool(programs) and programs <= PROXY_PROGRAMS
    return runs_only_proxy or bool(_identifying_words(spec) & _PROXY_WORDS)


def has_short_connect_timeout(spec: ServiceSpec, programs: AbstractSet[str]) -> bool:
    return bool(_SHORT_TIMEOUT_PROXIES & (programs or _identifying_words(spec)))


def does_background_work(spec: ServiceSpec, programs: AbstractSet[str]) -> bool:
    return bool(programs & WORKER_PROGRAMS or (_identifying_words(spec) | _command_words(spec)) & _BACKGROUND_WORDS)


def is_application_server(spec: ServiceSpec, programs: AbstractSet[str]) -> bool:
    """Ignore the image, which an application shares with its workers. Only the end of a name counts: `app-mailer` is a mailer."""
    name_words = _split_words(compose_service_key(spec.name, spec.labels))
    return bool(_SERVER_NAME_WORDS.intersection(name_words[-1:]) or (_command_words(spec) | programs) & SERVER_PROGRAMS)


def _identifying_words(spec: ServiceSpec) -> set[str]:
    """Return the words in the names of the service, its image and its executable. Arguments may name other services."""
    container = spec.task_template.container_spec or ContainerSpec()
    image = _image_name(spec).removeprefix(f"{spec.labels.get(STACK_LABEL, '')}-")  # as in a built image
    executable = next(iter(container.command or container.args or ()), "").rpartition("/")[2]
    return set(_split_words(f"{compose_service_key(spec.name, spec.labels)} {image} {executable}"))


def _image_name(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec or ContainerSpec()
    return container.image.partition("@")[0].rpartition("/")[2].partition(":")[0]


def _command(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec or ContainerSpec()
    return " ".join([*(container.command or ()), *(container.args or ())])


def _command_words(spec: ServiceSpec) -> set[str]:
    return set(_split_words(_OPTION_OR_WORKER_CLASS.sub("", _command(spec))))


def _split_words(text: str) -> list[str]:
    return re.findall("[a-z]+", text.lower())
