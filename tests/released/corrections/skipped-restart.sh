deploy() {
    services "db: {$IDLE, environment: {VERSION: $1}}" \
        "web: {$IDLE, depends_on: {db: {condition: service_started, restart: true}}, deploy: {$2}}"
    shoal up --wait
}
constraint='placement: {constraints: [node.platform.os==linux]}'

deploy 1 ''
deploy 1 "$constraint"
shoal exec web sh -c 'echo kept >/session'

deploy 2 "$constraint"
result shoal exec web sh -c 'cat /session 2>/dev/null || echo restarted'
