# An application does not start after its migration has failed.

services "migrate: {$IDLE, command: sh -c 'sleep 3; test ! -e /data/broken', volumes: ['data:/data']}" \
    "web: {$IDLE, volumes: ['data:/data'], depends_on: {migrate: {condition: service_completed_successfully}}}"
echo 'volumes: {data: {}}' >>compose.yaml
shoal up --wait
shoal exec web touch /data/broken
shoal compose stop

allow_failure migrate shoal up -d
result state_of web
