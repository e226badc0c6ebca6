services "db: {$IDLE, volumes: ['data:/data']}" \
    "restore: {$IDLE, profiles: [tools], volumes: ['data:/data'], entrypoint: [sh, -c, 'echo dump >/data/rows']}"
echo 'volumes: {data: {}}' >>compose.yaml
shoal up --wait
shoal up -d restore
shoal compose wait restore
write_rows
shoal down -v
shoal up --wait
result read_rows
