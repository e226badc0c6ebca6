# An imported file reaches only its own services, also from a clone.

setup() {
    project 'env_file: web.env'
    echo 'PASSWORD=db' >db.env
    echo 'DB_ONLY=on' >>db.env
    shoal env import --as db.env db.env
}

run() {
    echo "PASSWORD=web$ROUND" >web.env
    shoal env import web.env
    clone
    shoal up -d
    expect_inside "web$ROUND" '$PASSWORD $DB_ONLY'
}
