# A deploy user sets a variable of a stack that an admin follows, and that needs the admin role.

setup() {
    project 'cap_add: [NET_ADMIN], environment: {LEVEL: "${LEVEL:-info}"}'
    push "$STACK"
    shoal user create developer --role deploy --stack "$STACK"
    shoal context import developer developer.dockercontext
    shoal stack follow "$GIT/$STACK.git"
}

run() {
    shoal --context developer env set "LEVEL=$ROUND"
    shoal --context developer stack sync
    expect_inside "$ROUND" '$LEVEL'
}
