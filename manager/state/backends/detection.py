"""Determines from the workers' reports whether a service is a backend. Admission stores the result in the service's policy.

A backend listens on a TCP port, and an exposed service of its stack has looked up its name, directly or through other backends.
`depends_on` proves nothing: it is often omitted, and it also names queue workers.

Applications look up their caches too, and Prometheus looks up a scheduler's metrics port. Well-known names and ports rule those out.
A wrong match only leaves a service with stop-first updates.
"""

from __future__ import annotations

import re

from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, Network, Service, ServiceSpec, Task, TaskState
from common.model.service_policy import BackendRole
from manager.state.policy import is_exposed, service_policy
from manager.state.slots import is_job, should_task_run
from manager.store.base import StoreView

_DATA_STORE_WORDS = {
    "activemq", "beanstalkd", "broker", "cache", "cassandra", "clickhouse", "cockroach", "consul", "couchdb", "database", "db",
    "dragonfly", "elasticsearch", "etcd", "influxdb", "kafka", "keydb", "mariadb", "meilisearch", "memcached", "minio", "mongo",
    "mongodb", "mosquitto", "mssql", "mysql", "nats", "opensearch", "postgis", "postgres", "postgresql", "qdrant", "rabbitmq",
    "redis", "redpanda", "solr", "typesense", "valkey", "zookeeper",
}  # fmt: skip
_BACKGROUND_WORDS = {
    "beat", "bot", "celery", "clock", "consumer", "cron", "crond", "horizon", "jobs", "queue", "scheduler", "sidekiq", "worker",
    "workers",
}  # fmt: skip
_MONITORING_WORDS = {
    "alloy", "collector", "exporter", "gatus", "kuma", "metrics", "netdata", "prometheus", "telegraf", "vmagent",
}  # fmt: skip
_EXCLUDED_WORDS = _DATA_STORE_WORDS | _BACKGROUND_WORDS | _MONITORING_WORDS
_DATA_STORE_PORTS = {
    1433, 1521, 1883, 2181, 2379, 3306, 4222, 5432, 5672, 5984, 6379, 6380, 7687, 7700, 9042, 9092, 9200, 11211, 11300, 26257,
    26379, 27017, 61616,
}  # fmt: skip


def find_backend_role(view: StoreView, service: Service, spec: ServiceSpec) -> BackendRole | None:
    """Return the role in which `service` is updated to `spec`, or None if it is not known to be a backend."""
    if not runtime_policy(spec.labels).guards_updates or is_job(service) or _has_excluded_name(spec):
        return None
    if service.fallback is not None:
        return service_policy(service).backend  # the tasks of an unproven version may be broken

    ports = _find_request_ports(view, service)
    frontends = _find_frontends(view, service) if ports else ()
    return BackendRole(frontends=frontends, ports=ports) if frontends else None


def _find_frontends(view: StoreView, service: Service) -> tuple[str, ...]:
    """Return the IDs of the exposed services whose requests reach `service`."""
    members = view.find(Service, "stack", service.spec.labels.get(STACK_LABEL, ""))
    servers = [each for each in members if not _has_excluded_name(each.spec) and _find_request_ports(view, each)]
    upstreams = {server.id: _find_upstreams(view, server) for server in servers}

    reached = {service.id}
    while clients := {id for id in upstreams.keys() - reached if upstreams[id] & reached}:
        reached |= clients
    reached.remove(service.id)
    return tuple(sorted(server.id for server in servers if server.id in reached and _has_visitors(view, server)))


def _has_visitors(view: StoreView, service: Service) -> bool:
    """Check the allocation too: a deploy's planner hides the ports and changed routes of the services that it has yet to plan."""
    networks = (view.get(Network, vip.network_id) for vip in service.endpoint.virtual_ips)
    is_on_ingress = any(network.spec.ingress for network in networks if network)
    return is_exposed(service.spec) or bool(service.endpoint.spec.ports) or is_on_ingress


def _find_upstreams(view: StoreView, service: Service) -> set[str]:
    """Include earlier tasks, because a proxy such as Caddy looks up a name only for its first request."""
    reports = (task.status.network_use for task in view.find(Task, "service", service.id))
    return {id for report in reports if report for id in report.upstreams}


def _find_request_ports(view: StoreView, service: Service) -> tuple[int, ...]:
    """Return the ports on which the service listens, or listened before it went down. A data store has none."""
    tasks = view.find(Task, "service", service.id)
    running = [task for task in tasks if should_task_run(task) and task.status.state is TaskState.RUNNING]
    reports = (task.status.network_use for task in running or tasks)
    ports = max((report.ports for report in reports if report), key=len, default=())
    return ports if _DATA_STORE_PORTS.isdisjoint(ports) else ()


def _has_excluded_name(spec: ServiceSpec) -> bool:
    """Check the names of the service, its image and its executable. Arguments such as `--workers` mean nothing."""
    container = spec.task_template.container_spec or ContainerSpec()
    image = container.image.partition("@")[0].rpartition("/")[2].partition(":")[0]
    image = image.removeprefix(f"{spec.labels.get(STACK_LABEL, '')}-")  # a built image is named after its stack
    executable = next(iter(container.command or container.args or ()), "").rpartition("/")[2]

    names = f"{compose_service_key(spec.name, spec.labels)} {image} {executable}"
    return not _EXCLUDED_WORDS.isdisjoint(re.findall("[a-z]+", names.lower()))
