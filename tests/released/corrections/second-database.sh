# A second stack of the same project does not start a database on the first one's files.

services "db: {image: 'postgres:17', pull_policy: never, volumes: ['data:/data'],
    command: [sh, -c, 'echo \$COMPOSE_PROJECT_NAME >>/data/writers; exec sleep infinity']}"
echo 'volumes: {data: {name: shop-data}}' >>compose.yaml
shoal up -p production --wait

allow_failure shop-data shoal up -p staging --wait
result shoal exec production_db cat /data/writers
