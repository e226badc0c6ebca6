x-app: &app
  build: .
  restart: always
  depends_on:
    broker: {condition: service_started}
    migrate: {condition: service_completed_successfully}

services:
  web:
    <<: *app
    x-shoal: {web: "http://saas.internal:8000"}
  worker:
    <<: *app
    command: python3 -m celery --app app.jobs worker --concurrency 2
    stop_grace_period: 10m
  report:
    <<: *app
    restart: "no"
    command: cat release
    x-shoal: {schedule: "@yearly"}
  migrate:
    build: .
    command: python3 app.py
    depends_on:
      db: {condition: service_healthy}
  broker:
    build: ../celery/redis
    restart: always
  db:
    build: ../django/db
    restart: always
    healthcheck:
      test: pg_isready --host localhost
    volumes: [data:/var/lib/postgresql]
volumes:
  data:
