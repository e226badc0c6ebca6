# A console in a checkout of the deployed commit does not run the migration of a branch that was only built.

write_app main
services "db: {$IDLE, volumes: ['data:/data']}" \
    "migrate: {build: app, command: cp /version /data/rows, volumes: ['data:/data']}" \
    "web: {$IDLE, depends_on: {migrate: {condition: service_completed_successfully}}}"
echo 'volumes: {data: {}}' >>compose.yaml
commit
shoal up --wait

git checkout -qb feature
write_app feature
shoal compose build
git checkout -q main
shoal compose run web true
result read_rows
