JOB="$IDLE, entrypoint: [sh, -c, 'echo run >>/data/runs'], volumes: ['data:/data'], profiles: [tools]"
DEPENDENCY='{restore: {condition: service_started, required: false}}'
services "db: {$IDLE, volumes: ['data:/data'], depends_on: $DEPENDENCY}" "restore: {$JOB}"
echo 'volumes: {data: {}}' >>compose.yaml
shoal up -d --profile tools
shoal compose wait restore

shoal compose stop
shoal compose start db
shoal compose wait restore
result shoal exec db cat /data/runs
