deploy() {
    echo "$1" >app.conf
    services "web: {$IDLE, configs: [app]}" "worker: {$IDLE, configs: [app]}"
    echo 'configs: {app: {file: app.conf}}' >>compose.yaml
    commit
    shoal up --wait "${@:2}"
}

deploy old
deploy new web
deploy newest
shoal rollback
result shoal exec worker cat /app
