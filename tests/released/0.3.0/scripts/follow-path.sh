# --path outranks a stored COMPOSE_FILE that lists the file.

setup() {
    project 'hostname: base'
    mkdir deploy
    mv compose.yaml deploy
    echo 'services: {web: {hostname: extra}}' >deploy/extra.yaml
    push "$STACK"
    shoal env set -p "$STACK" COMPOSE_FILE=deploy/compose.yaml:deploy/extra.yaml
    shoal stack follow -p "$STACK" --path deploy/compose.yaml "$GIT/$STACK.git"
}

run() {
    push "$STACK"
    shoal stack sync "$STACK"
    expect_inside base '$(hostname)'
}
