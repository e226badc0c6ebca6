# A new follow ignores the development override.

setup() {
    project 'hostname: production'
    echo 'services: {web: {hostname: development}}' >compose.override.yaml
    push "$STACK"
}

run() {
    shoal stack follow -p "$STACK$ROUND" "$GIT/$STACK.git"
    shoal stack sync "$STACK$ROUND"
    expect_inside production '$(hostname)' "$STACK$ROUND"
}
