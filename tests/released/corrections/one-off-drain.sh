services "db: {$IDLE, volumes: ['data:/data']}" "tool: {$IDLE, profiles: [tools], volumes: ['/tmp/runs:/runs']}"
echo 'volumes: {data: {}}' >>compose.yaml
shoal up --wait
job=$(shoal compose run -d tool sh -c 'echo run >>/runs/log; until [ -e /runs/end ]; do sleep 0.1; done')

node=$(shoal node ls -q)
shoal node update --availability drain "$node"
until [ "$(state_of db)" = stopped ]; do sleep 0.1; done
shoal node update --availability active "$node"

shoal compose run tool touch /runs/end
until shoal service ps "$job" | grep -q 'Complete .*ago'; do sleep 0.1; done
result shoal compose run -T tool cat /runs/log
