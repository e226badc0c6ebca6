services "db: {$IDLE, restart: always, volumes: ['data:/data']}"
echo 'volumes: {data: {x-shoal: {copies: 2}}}' >>compose.yaml
commit
shoal up --wait
if shoal status; then result echo working; else result echo problem; fi
