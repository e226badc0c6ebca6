echo "services: {test: {$IDLE, command: [sh, -c, 'sleep 2; exit 1']}}" >compose.test.yaml
services "web: {$IDLE}"
shoal up --wait
shoal up -f compose.test.yaml --exit-code-from test || true
shoal up --wait
if shoal status; then result echo working; else result echo problem; fi
