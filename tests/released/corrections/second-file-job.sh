JOB="$IDLE, entrypoint: [sh, -c, 'echo run >>/data/runs'], volumes: ['data:/data']"
echo "{services: {restore: {$JOB}}, volumes: {data: {}}}" >compose.restore.yaml
services "db: {$IDLE, volumes: ['data:/data']}"
echo 'volumes: {data: {}}' >>compose.yaml
shoal up --wait
shoal up -d -f compose.restore.yaml
shoal compose -f compose.restore.yaml wait restore

shoal restart "$STACK"
shoal compose -f compose.restore.yaml wait restore
result shoal exec db cat /data/runs
