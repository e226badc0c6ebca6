echo "services: {metrics: {$IDLE}}" >compose.monitoring.yaml
services "web: {$IDLE}"
shoal up --wait
shoal up --wait -f compose.monitoring.yaml
shoal down -f compose.monitoring.yaml
result state_of web
