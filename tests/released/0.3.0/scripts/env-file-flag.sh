# --env-file outranks the stored variables.

setup() {
    project 'environment: {VERSION: "${VERSION}"}'
}

run() {
    echo VERSION=stored >.env
    shoal env import .env
    echo "VERSION=$ROUND" >.env
    shoal up -d --env-file .env
    expect_inside "$ROUND" '$VERSION'
}
