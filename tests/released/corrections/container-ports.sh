services "web: {$IDLE, ports: ['8081:80']}"
shoal up --wait
ports=$(shoal ps -f label=com.docker.compose.service=web --format '{{.Ports}}')
if grep -qF ':8081->80/tcp' <<<"$ports"; then result echo listed; else result echo missing; fi
