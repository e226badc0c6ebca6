"""Recognizes the data stores, which keep their image even if the user's own tag moves (manager/stacks/services/moved_tags.py).

docs/reference/stack-images.md prints the list.
"""

from __future__ import annotations

from contextlib import suppress

from common.errors import InvalidArgument
from common.model import ContainerSpec, ServiceSpec, TaskSpec
from common.text.image_reference import parse_reference
from manager.state.software import is_data_store

# These are not among DATA_STORE_IMAGES, which would also change the update order and the refusals.
OTHER_DATA_STORE_IMAGES = {
    "arangodb", "chroma", "citus", "clickhouse-server", "cp-kafka", "ferretdb", "garage", "mariadb-galera", "milvus",
    "mongodb-community-server", "mongodb-sharded", "mssql/server", "mysql-server", "neo4j", "paradedb", "percona-server",
    "percona-server-mongodb", "pgautoupgrade", "pgvecto-rs", "pgvector", "postgresql-repmgr", "questdb", "redis-cluster",
    "redis-stack-server", "scylla", "seaweedfs", "surrealdb", "timescaledb", "timescaledb-ha", "valkey-cluster", "vchord-postgres",
    "victoria-metrics", "weaviate", "yugabyte",
}  # fmt: skip


def runs_data_store_image(spec: ServiceSpec) -> bool:
    """Return whether the service is a recognized data store, whoever publishes its image."""
    container = spec.task_template.container_spec or ContainerSpec()
    namespace, _, tagged_name = container.image.partition("@")[0].rpartition("/")
    name = tagged_name.partition(":")[0]
    publisher = namespace.rpartition("/")[2]
    return is_data_store(spec) or not OTHER_DATA_STORE_IMAGES.isdisjoint((name, f"{publisher}/{name}"))


def find_image_to_record(template: TaskSpec) -> str:
    """Return the image if it has a digest, which the data's next service may keep, or else ""."""
    image = template.container_spec.image if template.container_spec else ""
    with suppress(InvalidArgument):
        if parse_reference(image).digest:
            return image
    return ""
