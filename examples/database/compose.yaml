# A database that goes on when a node is lost: etcd with three members, each on a node of its own. `shoal up` starts it. Other services of
# the file reach it at http://db:2379.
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
    x-shoal: {one_by_one: true}
volumes:
  data:
    name: "db-{{.Task.Slot}}"
    x-shoal: {empty: allowed, after: 10m} # a member whose node is lost for so long begins anew on another one
