shoal tag nginx postgres
services "db: {image: postgres, pull_policy: never, volumes: ['data:/data']}"
echo 'volumes: {data: {name: rows}}' >>compose.yaml
shoal up --wait -p blue
shoal compose -p blue stop
allow_failure 'already writes' shoal up --wait -p green
result state_of db
