services "db: {$IDLE, volumes: ['dumps:/data:ro']}" \
    "dump: {$IDLE, profiles: [tools], command: [sh, -c, 'echo rows >/data/rows'], volumes: ['dumps:/data']}"
echo 'volumes: {dumps: {}}' >>compose.yaml
shoal up --wait
shoal up --exit-code-from dump dump
shoal down -v
shoal up --wait
result read_rows
