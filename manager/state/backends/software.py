"""Recognizes well-known kinds of software by the words in a service's name, image and command."""

from __future__ import annotations

import re

from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, ServiceSpec

_DATA_STORE_WORDS = {
    "activemq", "beanstalkd", "broker", "cache", "cassandra", "clickhouse", "cockroach", "consul", "couchdb", "database", "db",
    "dragonfly", "elasticsearch", "etcd", "influxdb", "kafka", "keydb", "mariadb", "meilisearch", "memcached", "minio", "mongo",
    "mongodb", "mosquitto", "mssql", "mysql", "nats", "opensearch", "postgis", "postgres", "postgresql", "qdrant", "rabbitmq",
    "redis", "redpanda", "solr", "typesense", "valkey", "zookeeper",
}  # fmt: skip
_MONITORING_WORDS = {
    "alloy", "collector", "exporter", "gatus", "kuma", "metrics", "netdata", "prometheus", "telegraf", "vmagent",
}  # fmt: skip
_BACKGROUND_WORDS = {
    "beat", "bot", "celery", "clock", "consume", "consumer", "cron", "crond", "dramatiq", "horizon", "huey", "jobs", "qcluster",
    "queue", "resque", "rqworker", "schedule", "scheduler", "sidekiq", "supercronic", "tasks", "worker", "workers",
}  # fmt: skip
_PROXY_WORDS = {
    "apache", "caddy", "envoy", "haproxy", "httpd", "kong", "nginx", "openresty", "proxy", "swag", "traefik", "varnish",
}  # fmt: skip
_SERVER_NAME_WORDS = {"api", "app", "backend", "fpm", "frontend", "php", "server", "site", "web"}
_SERVER_COMMAND_WORDS = {"daphne", "fpm", "granian", "gunicorn", "hypercorn", "puma", "unicorn", "uvicorn", "uwsgi"}
_OPTION_OR_WORKER_CLASS = re.compile(r"(?<!\S)-[\w-]+|(?<=corn)[._]workers?")  # --workers, uvicorn.workers


def is_infrastructure(spec: ServiceSpec) -> bool:
    return bool(_identifying_words(spec) & (_DATA_STORE_WORDS | _MONITORING_WORDS))


def is_reverse_proxy(spec: ServiceSpec) -> bool:
    return bool(_identifying_words(spec) & _PROXY_WORDS)


def does_background_work(spec: ServiceSpec) -> bool:
    return bool((_identifying_words(spec) | _command_words(spec)) & _BACKGROUND_WORDS)


def is_application_server(spec: ServiceSpec) -> bool:
    """Ignore the image, which an application shares with its workers. Only the end of a name counts: `app-mailer` is a mailer."""
    name_words = _split_words(compose_service_key(spec.name, spec.labels))
    return bool(_SERVER_NAME_WORDS.intersection(name_words[-1:]) or _command_words(spec) & _SERVER_COMMAND_WORDS)


def _identifying_words(spec: ServiceSpec) -> set[str]:
    """Return the words in the names of the service, its image and its executable. Arguments may name other services."""
    container = spec.task_template.container_spec or ContainerSpec()
    image = container.image.partition("@")[0].rpartition("/")[2].partition(":")[0]
    image = image.removeprefix(f"{spec.labels.get(STACK_LABEL, '')}-")  # a built image is named after its stack
    executable = next(iter(container.command or container.args or ()), "").rpartition("/")[2]
    return set(_split_words(f"{compose_service_key(spec.name, spec.labels)} {image} {executable}"))


def _command_words(spec: ServiceSpec) -> set[str]:
    container = spec.task_template.container_spec or ContainerSpec()
    command = " ".join([*(container.command or ()), *(container.args or ())])
    return set(_split_words(_OPTION_OR_WORKER_CLASS.sub("", command)))


def _split_words(text: str) -> list[str]:
    return re.findall("[a-z]+", text.lower())
