"""Lists all software that Shoal recognizes by name. docs/reference/updates.md prints the lists.

No list is complete. A match can give advice or select the more careful action, but a protection must also hold for software that is
missing here, so it depends on declared facts such as a writable volume. manager/state/software.py matches services against the lists.
"""

DATA_STORE_IMAGES = {
    "activemq", "arangodb", "beanstalkd", "cassandra", "chroma", "citus", "clickhouse", "clickhouse-server", "cockroach",
    "consul", "couchdb", "cp-kafka", "dragonfly", "eclipse-mosquitto", "elasticsearch", "etcd", "ferretdb", "garage", "influxdb",
    "kafka", "keydb", "mariadb", "mariadb-galera", "meilisearch", "memcached", "milvus", "minio", "mongo", "mongodb",
    "mongodb-community-server", "mongodb-sharded", "mosquitto", "mssql", "mssql/server", "mysql", "mysql-server", "nats", "neo4j",
    "opensearch", "paradedb", "percona-server", "percona-server-mongodb", "pgautoupgrade", "pgvecto-rs", "pgvector", "postgis",
    "postgres", "postgresql", "postgresql-repmgr", "qdrant", "questdb", "rabbitmq", "redis", "redis-cluster", "redis-stack",
    "redis-stack-server", "redpanda", "scylla", "seaweedfs", "solr", "surrealdb", "timescaledb", "timescaledb-ha", "typesense",
    "valkey", "valkey-cluster", "vchord-postgres", "victoria-metrics", "weaviate", "yugabyte", "zookeeper",
}  # fmt: skip
DATABASES_BY_PORT = {
    1433: "SQL Server",
    1521: "Oracle Database",
    2181: "ZooKeeper",
    2379: "etcd",
    3306: "MySQL",
    5432: "PostgreSQL",
    5672: "RabbitMQ",
    5984: "CouchDB",
    6379: "Redis",
    6432: "PgBouncer",
    7687: "Neo4j",
    8086: "InfluxDB",
    9042: "Cassandra",
    9092: "Kafka",
    9200: "Elasticsearch",
    11211: "Memcached",
    26257: "CockroachDB",
    27017: "MongoDB",
    33060: "MySQL",
}
_BROKER_PORTS = {1883, 4222, 11300}  # often published on purpose
_AMBIGUOUS_PORTS = {6432, 8086, 9092, 9200}  # proxies and ordinary applications use them too
DATA_STORE_PORTS = (DATABASES_BY_PORT.keys() | _BROKER_PORTS) - _AMBIGUOUS_PORTS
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
