JOB="$IDLE, entrypoint: [sh, -c, 'echo run >>/data/runs'], volumes: ['data:/data'], environment: {KEY: '\${KEY}'}"
services "db: {$IDLE, volumes: ['data:/data']}" "restore: {$JOB, profiles: [tools]}"
echo 'volumes: {data: {}}' >>compose.yaml
shoal env set KEY=first
shoal up --wait
shoal up -d restore
shoal compose wait restore

shoal env set KEY=second --apply
shoal compose wait restore
result shoal exec db cat /data/runs
