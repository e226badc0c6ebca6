services:
  web:
    build: .
    restart: always
    ports: ["${PORT}:8000"]
    volumes: [data:/data]
volumes:
  data:
    x-shoal: {copies: 2}
