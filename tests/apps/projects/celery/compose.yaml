x-app: &app
  build: .
  restart: always
  environment: [BROKER_URL]
  volumes: [results:/results]
  depends_on: [broker]

services:
  web:
    <<: *app
    ports: ["${PORT}:8000"]
  worker:
    <<: *app
    command: python3 -m celery --app app.jobs worker --concurrency 1
  broker:
    build: ${BROKER}
    restart: always
    volumes: ["data:/var/lib/${BROKER}"]
volumes:
  data:
    x-shoal: {copies: 2}
  results:
    x-shoal: {copies: 2}
