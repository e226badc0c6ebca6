services:
  web:
    build: .
    init: true
    hostname: "{{.Node.Hostname}}"
    stop_grace_period: 1s
    volumes: ["data:/data"]
    x-shoal:
      web: guestbook.internal  # HTTPS on every node
volumes:
  data:
    x-shoal:
      copies: 2                # replicate to two other nodes
      failover_after: 15s      # the default is 60s
