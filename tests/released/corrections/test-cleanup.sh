# Cleaning up after a test file keeps the volume that only the main file declares.

services "db: {$IDLE, volumes: ['data:/data']}"
echo 'volumes: {data: {}}' >>compose.yaml
echo "{services: {test: {$IDLE, volumes: ['scratch:/data']}}, volumes: {scratch: {}}}" >compose.test.yaml
shoal up -d
write_rows

shoal compose -f compose.test.yaml up -d
shoal compose -f compose.test.yaml down -v --remove-orphans
shoal up -d --yes
result read_rows
