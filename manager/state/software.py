"""Recognizes data stores, queue workers and schedulers by their definition, so that they stop first although they are exposed.

docs/reference/updates.md prints these lists.
"""

from __future__ import annotations

import re

from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, ServiceSpec
from common.web.service_routes import explicit_web_routes

DATA_STORE_IMAGES = {
    "activemq", "beanstalkd", "cassandra", "clickhouse", "cockroach", "consul", "couchdb", "dragonfly", "eclipse-mosquitto",
    "elasticsearch", "etcd", "influxdb", "kafka", "keydb", "mariadb", "meilisearch", "memcached", "minio", "mongo", "mongodb",
    "mosquitto", "mssql", "mysql", "nats", "opensearch", "postgis", "postgres", "postgresql", "qdrant", "rabbitmq", "redis",
    "redis-stack", "redpanda", "solr", "typesense", "valkey", "zookeeper",
}  # fmt: skip
DATA_STORE_PORTS = {1433, 1521, 1883, 3306, 4222, 5432, 5672, 6379, 11211, 11300, 26257, 27017}
PROXY_WORDS = {
    "apache", "caddy", "envoy", "haproxy", "httpd", "kong", "nginx", "openresty", "pgbouncer", "pgcat", "pgpool", "proxy",
    "proxysql", "socat", "swag", "traefik", "varnish", "varnishd",
}  # fmt: skip
WORKER_COMMANDS = {
    "artisan horizon", "artisan queue:listen", "artisan queue:work", "artisan schedule:work", "celery ... beat",
    "celery ... worker", "dramatiq", "messenger:consume", "qcluster", "resque:work", "rq worker", "rqscheduler", "rqworker",
    "run_huey", "sidekiq", "supercronic",
}  # fmt: skip
SERVER_WORDS = {
    "daphne", "flower", "fpm", "granian", "gunicorn", "hypercorn", "puma", "serve", "unicorn", "uvicorn", "uwsgi",
}  # fmt: skip
SCHEDULER_COMMANDS = {
    "artisan schedule:run", "artisan schedule:work", "celery ... --beat", "celery ... -B", "celery ... beat", "clockwork", "cron",
    "crond", "messenger:consume ... scheduler_default", "qcluster", "resque:scheduler", "rq ... --with-scheduler", "rq ... -s",
    "rqscheduler", "rqworker ... --with-scheduler", "run_huey", "supercronic",
}  # fmt: skip


def _join_commands(commands: set[str]) -> str:
    return "|".join(sorted(commands)).replace("... ", "(?:.* )?").replace(" ", r"\s")


_WORKER_COMMAND = re.compile(rf"(?:^|[\s/])(?:{_join_commands(WORKER_COMMANDS)})(?:\s|$)")
_SCHEDULER_COMMAND = re.compile(rf"(?<![\w.-])(?:{_join_commands(SCHEDULER_COMMANDS)})(?![\w-])", re.DOTALL)
_OPTION = re.compile(r"(?<!\S)-[\w-]+")


def must_run_alone(spec: ServiceSpec) -> bool:
    """Return whether the service is certainly a data store, queue worker or scheduler. A name proves nothing: `jobs` may be a site."""
    return is_data_store(spec) or _runs_only_worker(spec)


def runs_scheduler(spec: ServiceSpec) -> bool:
    """Return whether any step of the command starts periodic jobs, which a second task would start again."""
    return bool(_SCHEDULER_COMMAND.search(_command(spec)))


def is_data_store(spec: ServiceSpec) -> bool:
    return _image_name(spec) in DATA_STORE_IMAGES or _publishes_only_data_ports(spec)


def run_server_commands(first: ServiceSpec, second: ServiceSpec) -> bool:
    """Return whether two data stores both run a server, instead of a tool from its image, such as pg_dump."""
    return _command(first) == _command(second) or (_has_server_command(first) and _has_server_command(second))


def _has_server_command(spec: ServiceSpec) -> bool:
    first_word = _command(spec).partition(" ")[0]
    if not first_word or first_word.startswith("-"):
        return True
    executable = first_word.rpartition("/")[2]
    return any(executable in (name, f"{name}d", f"{name}-server") for name in DATA_STORE_IMAGES)


def _publishes_only_data_ports(spec: ServiceSpec) -> bool:
    ports = {port.target_port for port in spec.endpoint_spec.ports} if spec.endpoint_spec else set()
    if not ports or not ports <= DATA_STORE_PORTS:
        return False
    return not any(explicit_web_routes(spec)) and _identifying_words(spec).isdisjoint(PROXY_WORDS)


def _runs_only_worker(spec: ServiceSpec) -> bool:
    steps = re.split(r"&&|[;\n]", _command(spec).strip())
    has_background_step = any(re.search("(?<!>)&", step) for step in steps)
    has_server = not _command_words(spec).isdisjoint(SERVER_WORDS)
    return not has_background_step and not has_server and bool(_WORKER_COMMAND.search(steps[-1]))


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
    return set(_split_words(_OPTION.sub("", _command(spec))))


def _split_words(text: str) -> list[str]:
    return re.findall("[a-z]+", text.lower())
