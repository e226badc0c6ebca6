# One file serves as env_file and for interpolation. A pinned client must still roll back.

setup() {
    project 'env_file: prod.env, environment: {URL: "db://${PASSWORD:-changeme}"}'
}

run() {
    echo "PASSWORD=secret$ROUND" >prod.env
    shoal env import prod.env
    shoal up --wait
    expect_inside "secret$ROUND db://secret$ROUND" '$PASSWORD $URL'
    shoal env set "PASSWORD=secret$ROUND"
    released_shoal rollback --dry-run --to 1
}
