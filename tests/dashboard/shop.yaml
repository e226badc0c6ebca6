# A sample shop for the manual's screenshots. Every image is a retagged busybox, so each service is a short shell script.
x-service: &service
  entrypoint: [sh, -c]
  command:
    - |
      trap exit TERM
      httpd -p 8080
      while :; do
        i=$$((i + 1))
        head -c $${WORK:-20000} /dev/urandom | md5sum >/dev/null
        echo "{\"level\":\"info\",\"message\":\"request served\",\"status\":200,\"duration_ms\":$$((i % 90 + 4)),\"path\":\"/basket/$$i\"}"
        [ $$((i % 9)) = 0 ] && echo "{\"level\":\"warn\",\"message\":\"slow database query\",\"duration_ms\":$$((i + 900))}"
        sleep 4 & wait $$!
      done

services:
  web:
    <<: *service
    image: registry.example/shop/web:4.12.0
    x-shoal: {web: "shop.localhost:8080"}
    environment: {API: "http://api:8080", WORK: "400000"}
    networks: [front]
    healthcheck: {test: "true", interval: 30s}
    deploy:
      replicas: 6
      resources: {limits: {cpus: "0.5", memory: 256M}, reservations: {memory: 64M}}
      update_config: {parallelism: 2, order: start-first, failure_action: rollback}
  api:
    <<: *service
    image: registry.example/shop/api:4.12.0
    x-shoal: {web: "api.shop.localhost:8080"}
    environment: {DATABASE: "postgres://shop@db/shop", CACHE: "redis://cache", WORK: "900000", LOG_LEVEL: info}
    networks: [front, back]
    secrets: [database_password]
    configs: [{source: limits, target: /etc/api/limits.json}]
    deploy: {replicas: 5, labels: {team: checkout}}
  cart:
    <<: *service
    image: registry.example/shop/cart:2.3.1
    networks: [back]
    deploy: {replicas: 3}
  payments:
    <<: *service
    image: registry.example/shop/payments:3.0.4
    networks: [back]
    secrets: [database_password]
    deploy: {replicas: 2}
  search:
    <<: *service
    image: registry.example/shop/search:5.1.2
    networks: [back]
    deploy:
      replicas: 3
      placement: {constraints: [node.labels.disk == ssd]}
  cache:
    <<: *service
    image: redis:8.2
    networks: [back]
  db:
    <<: *service
    image: postgres:17.6
    volumes: [data:/var/lib/postgresql/data]
    networks: [back]
    secrets: [database_password]
    stop_grace_period: 1m
  proxy:
    <<: *service
    image: nginx:1.29
    networks: [front]
    deploy: {mode: global}

networks:
  front:
  back:
volumes:
  data:
secrets:
  database_password: {content: invented}
configs:
  limits: {content: '{"basket": 100}'}
