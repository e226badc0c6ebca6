# `app` writes to `db` while it stops, and does not need `cache`, which never becomes healthy.
x-base: &base {image: busybox, init: true, volumes: ["./said:/said"]}
services:
  db:
    <<: *base
    command: sh -c "echo ok >/index.html; exec httpd -f -h /"
  cache:
    <<: *base
    command: sleep 1000
    healthcheck: {test: "false", interval: 100ms, retries: 1}
  app:
    <<: *base
    image: app
    pull_policy: never
    entrypoint: sh -c "trap 'sleep 1; timeout 20 wget -qO /said/last-write db; exit' TERM; touch /said/ready; sleep 1000 & wait"
    depends_on:
      db: {condition: service_started}
      cache: {condition: service_healthy, required: false}
