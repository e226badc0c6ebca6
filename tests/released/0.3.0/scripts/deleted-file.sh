# A commit deletes a tracked file, and CI deploys it from a shallow clone.

setup() {
    mkdir pages
    touch pages/{1,2,kept}
    project 'volumes: ["./pages:/pages:ro"]'
    shoal up -d
}

run() {
    rm "pages/$ROUND"
    commit
    clone
    shoal up -d
    expect_inside '' "\$(find /pages -name $ROUND)"
}
