# Following again without --branch returns to the default branch.

setup() {
    project 'hostname: main'
    push "$STACK"
    project 'hostname: hotfix'
    push "$STACK" hotfix
}

run() {
    shoal stack follow --branch hotfix "$GIT/$STACK.git"
    shoal stack follow "$GIT/$STACK.git"
    shoal stack sync "$STACK"
    expect_inside main '$(hostname)'
}
