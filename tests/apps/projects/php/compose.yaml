services:
  nginx:
    image: example/debian:12
    command: [nginx, -g, "daemon off;"]
    restart: always
    environment: [NGINX_SETTING]
    ports: ["${PUBLISHED_PORT:-$PORT}:80"]
    volumes: [./nginx.conf:/etc/nginx/nginx.conf:ro]
  app:
    build: .
    restart: always
    depends_on: [db]
    deploy:
      update_config: {order: start-first, failure_action: rollback}
  db:
    build: db
    restart: always
    environment: [DB_SETTING]
    volumes: [data:/var/lib/redis]
volumes:
  data:
    x-shoal:
      copies: ${COPIES:-2}
