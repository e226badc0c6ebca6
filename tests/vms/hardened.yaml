# PostgreSQL and nginx with the keys that hardening guides recommend.
x-hardened: &hardened
  pull_policy: never
  security_opt: ["no-new-privileges:true"]
  cap_drop: [ALL]
  read_only: true
  init: true
  pids_limit: 64
  stop_grace_period: 5m

# An emulated processor needs seconds for each check.
x-check: &check
  interval: 15s
  timeout: 2m
  start_period: 15m
  start_interval: 15s

services:
  db:
    <<: *hardened
    image: postgres
    user: postgres
    environment: {POSTGRES_PASSWORD: secret, POSTGRES_DB: shop, PGDATA: /var/lib/postgresql/data/cluster}
    tmpfs: [/tmp, /var/run/postgresql]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      <<: *check
      test: kill -0 1 && pg_isready --host 127.0.0.1

  web:
    <<: *hardened
    image: nginx
    user: nobody
    tmpfs: [/tmp, "/var/lib/nginx:uid=65534"]
    configs: [{source: nginx, target: /etc/nginx/nginx.conf}]
    healthcheck:
      <<: *check
      test: kill -0 1 && wget -q -O /dev/null http://127.0.0.1/
    x-shoal: {web: "${COMPOSE_PROJECT_NAME}.localhost:80"}

configs:
  nginx:
    content: |
      pid /tmp/nginx.pid;
      error_log stderr notice;
      events {}
      http {
        server {
          listen 80;
          include /tmp/*.conf;
          return 200 started;
        }
      }

volumes:
  data:
