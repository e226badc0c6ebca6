# A rebuilt, ignored directory loses its old bundles.

setup() {
    project 'volumes: ["./dist:/dist:ro"]'
}

run() {
    rm -rf dist
    mkdir dist
    echo bundle >"dist/app-$ROUND.js"
    shoal up -d
    expect_inside "/dist/app-$ROUND.js" '/dist/*'
}
