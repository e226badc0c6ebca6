# A rollback undoes a release together with its stored value.

setup() {
    project 'hostname: good, environment: {API: "${API}"}'
    shoal env set API=good
    shoal up --wait
}

run() {
    project 'hostname: bad, environment: {API: "${API}"}'
    shoal env set "API=bad$ROUND"
    shoal up --wait
    shoal rollback
    expect_inside 'good good' '$(hostname) $API'
}
