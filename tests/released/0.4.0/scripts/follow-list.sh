# A follow with --path gains the files of a COMPOSE_FILE that is stored later.

setup() {
    project 'hostname: base'
    echo 'services: {web: {hostname: extra}}' >extra.yaml
    push "$STACK"
}

run() {
    shoal stack follow -p "$STACK$ROUND" --path compose.yaml "$GIT/$STACK.git"
    shoal stack sync "$STACK$ROUND"
    shoal env set -p "$STACK$ROUND" COMPOSE_FILE=compose.yaml:extra.yaml
    shoal stack sync "$STACK$ROUND"
    expect_inside extra '$(hostname)' "$STACK$ROUND"
}
