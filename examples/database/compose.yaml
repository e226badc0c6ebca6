# A database that survives the loss of a node: a three-member etcd cluster with one member per node.
# Start it with `shoal up`. Other services in this file reach it at http://db:2379.
services:
  db:
    build: .
    hostname: "{{.Task.Slot}}.db"
    restart: always
    volumes: ["data:/var/lib/etcd"]
    healthcheck: {test: [CMD, healthy], interval: 2s, timeout: 10s, start_period: 5m}
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1}
    x-shoal: {ordered_start: true}
volumes:
  data:
    name: "db-{{.Task.Slot}}"
    x-shoal: {empty: allowed, failover_after: 10m} # after 10 minutes without its node, a member restarts empty on another node
