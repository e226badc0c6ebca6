echo "services: {grafana: {$IDLE}}" >compose.monitoring.yaml
services "web: {$IDLE}"
shoal up --wait
shoal up --wait -f compose.monitoring.yaml

mv compose.yaml docker-compose.yml
commit
shoal up --wait -f compose.monitoring.yaml
result presence_of web
