JOB="$IDLE, entrypoint: [sh, -c, 'echo run >>/data/runs'], volumes: ['data:/data']"
FILES=(-f compose.yaml -f compose.restore.yaml)
echo "services: {restore: {$JOB}}" >compose.restore.yaml
services "db: {$IDLE, volumes: ['data:/data']}"
echo 'volumes: {data: {}}' >>compose.yaml
shoal up --wait
shoal compose "${FILES[@]}" up -d restore
shoal compose "${FILES[@]}" wait restore

shoal restart "$STACK"
shoal compose "${FILES[@]}" wait restore
result shoal exec db cat /data/runs
