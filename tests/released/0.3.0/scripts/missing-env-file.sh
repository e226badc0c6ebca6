# Stored variables stand in for an env file that the checkout lacks, also after `down`.

setup() {
    project 'env_file: .env.production'
    echo KEY=secret | shoal env import -
    shoal up -d
}

run() {
    shoal down
    echo "IMPORTED$ROUND=on" | shoal env import -
    shoal up -d
    shoal env set "SET$ROUND=on" --apply
    expect_inside 'secret on on' "\$KEY \$IMPORTED$ROUND \$SET$ROUND"
}
