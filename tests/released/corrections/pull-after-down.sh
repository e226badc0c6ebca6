publish() {
    write_app "$1"
    shoal build -q -t localhost:5000/library/store app
    shoal push localhost:5000/library/store
}

publish 1
services "db: {image: store, init: true, volumes: ['data:/data']}" "cache: {$IDLE, init: true}"
echo 'volumes: {data: }' >>compose.yaml
shoal up -d
write_rows
shoal down

publish 2
shoal compose pull db
shoal up -d cache
shoal up -d
result shoal exec db cat /version
