services "web: {$IDLE}" "grafana: {$IDLE}"
shoal up --wait

echo "services: {grafana: {$IDLE}}" >compose.monitoring.yaml
services "web: {$IDLE}"
shoal up --wait -f compose.monitoring.yaml
result presence_of web
