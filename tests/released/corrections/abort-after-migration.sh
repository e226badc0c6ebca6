# `up --abort-on-container-exit SERVICE` reports the exit code of that service, not of its migration.

services "migrate: {$IDLE, command: 'true'}" \
    "test: {$IDLE, command: sh -c 'sleep 15; exit 3', depends_on: {migrate: {condition: service_completed_successfully}}}"

code=0
command shoal up --abort-on-container-exit test || code=$?
result echo "exit code $code"
