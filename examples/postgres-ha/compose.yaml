# PostgreSQL that loses no acknowledged commit when one of three nodes fails. See README.md.
name: postgres

x-postgres: &postgres
  build: image
  restart: always
  init: true

x-one-per-node: &one-per-node
  replicas: 3
  placement: {max_replicas_per_node: 1}

services:
  # The address for applications: db:5432 always reaches the primary.
  db:
    <<: *postgres
    command: haproxy -f /etc/haproxy.cfg
    networks: [default, members]
    depends_on: [pg]
    deploy: {mode: global}

  # One primary and two standbys, managed by Patroni.
  pg:
    <<: *postgres
    command: start-member
    hostname: "{{.Task.Slot}}.pg"
    networks: [members]
    secrets: [app-password, superuser-password, replication-password, backup.pem]
    volumes: ["data:/var/lib/postgresql"]
    shm_size: 256m
    stop_grace_period: 1m
    healthcheck: {test: [CMD, curl, -fsS, "http://127.0.0.1:8008/readiness"], interval: 5s, timeout: 10s, start_period: 6h}
    depends_on: {etcd: {condition: service_healthy}}
    deploy: *one-per-node
    x-shoal: {ordered_start: true}

  # Patroni's leader election.
  etcd:
    build: ../database
    restart: always
    hostname: "{{.Task.Slot}}.etcd"
    environment:
      ETCDCTL_ENDPOINTS: http://etcd:2379
      ETCD_AUTO_COMPACTION_RETENTION: 1h
      ETCD_HEARTBEAT_INTERVAL: 300
      ETCD_ELECTION_TIMEOUT: 3000
    networks: [members]
    volumes: ["etcd:/var/lib/etcd"]
    healthcheck: {test: [CMD, healthy], interval: 5s, timeout: 10s, start_period: 5m}
    deploy: *one-per-node
    x-shoal: {ordered_start: true}

  # The pgBackRest repository: daily backups and the WAL archive.
  backup:
    <<: *postgres
    command: start-repository
    environment: {PGBACKREST_CONFIG: /etc/pgbackrest-repository.conf}
    networks: [members]
    secrets: [backup.pem]
    volumes: ["repository:/var/lib/pgbackrest"]

networks:
  members: {internal: true} # etcd has no password, so applications must stay off this network

volumes:
  # Never set `copies` on these two: a member that starts from an old replica has forgotten what it acknowledged.
  data:
    name: "${COMPOSE_PROJECT_NAME}_data-{{.Task.Slot}}"
    x-shoal: {empty: allowed, failover_after: 10m}
  etcd:
    name: "${COMPOSE_PROJECT_NAME}_etcd-{{.Task.Slot}}"
    x-shoal: {empty: allowed, failover_after: 10m}
  repository:
    x-shoal: {copies: 2}

secrets:
  app-password: {file: secrets/app-password}
  superuser-password: {file: secrets/superuser-password}
  replication-password: {file: secrets/replication-password}
  backup.pem: {file: secrets/backup.pem}
