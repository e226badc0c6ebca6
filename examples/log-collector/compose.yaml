# Sends the output of tasks to a hosted log service. See docs/guides/logs.md.
name: logs

services:
  collector:
    build: .
    restart: always
    environment:
      LOGS_URL: ${LOGS_URL:?the HTTPS endpoint of the log service}
      LOGS_TOKEN: ${LOGS_TOKEN:?its bearer token}
    volumes:
      - ${LOGS_SOCKET_DIR:-/run/log-collector}:/run/log-collector
      - buffer:/var/lib/syslog-ng
    logging:
      driver: json-file # its own errors must not wait in its own buffer
    deploy:
      mode: global
      update_config:
        order: stop-first # two collectors cannot share a buffer

volumes:
  buffer:
