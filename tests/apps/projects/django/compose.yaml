services:
  nginx:
    image: example/debian:12
    command: [nginx, -g, "daemon off;"]
    restart: always
    ports: ["${PORT}:80"]
    volumes: [./nginx.conf:/etc/nginx/nginx.conf:ro]
    depends_on: [web]
  web:
    build: .
    restart: always
    depends_on:
      db: {condition: service_healthy}
  db:
    build: db
    restart: always
    healthcheck:
      test: pg_isready --host localhost
    volumes: [data:/var/lib/postgresql]
volumes:
  data:
    x-shoal: {copies: 2}
