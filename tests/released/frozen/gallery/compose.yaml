name: gallery

services:
  nginx:
    image: nginx:1.28
    restart: unless-stopped
    ports:
      - "80:80"
    volumes:
      - ./nginx.conf:/etc/nginx/nginx.conf:ro
      - ./media:/srv/media:ro
    depends_on:
      - web

  web:
    build: ./app
    restart: unless-stopped
    environment:
      DJANGO_SECRET_KEY: ${DJANGO_SECRET_KEY:?store it with shoal env set, or copy .env.example to .env}
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?store it with shoal env set, or copy .env.example to .env}
    volumes:
      - ./media:/srv/media
    depends_on:
      db:
        condition: service_healthy

  db:
    image: postgres:17
    restart: unless-stopped
    environment:
      POSTGRES_DB: gallery
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?store it with shoal env set, or copy .env.example to .env}
    volumes:
      - ./postgres:/var/lib/postgresql/data
      - ./initdb:/docker-entrypoint-initdb.d
    healthcheck:
      test: ["CMD", "pg_isready", "--host", "127.0.0.1", "--username", "postgres"]
      interval: 2s
      start_period: 1m
