# A second stack for the manual's screenshots, whose only service keeps failing.
services:
  mail:
    image: registry.example/shop/mail:1.8.0
    entrypoint: [sh, -c]
    command: ["echo 'smtp.example: connection refused' >&2; sleep 1; exit 1"]
    deploy: {restart_policy: {delay: 5s}}
