# A container stays stopped after `docker stop`. Another one, which exits afterward, shows when a restart is overdue.

services "web: {$IDLE, restart: always}" \
    "clock: {$IDLE, restart: always, command: sh -c 'echo started; until rm /exit 2>/dev/null; do sleep 1; done'}"
shoal up --wait

export DOCKER_HOST=unix:///run/shoal/shoal.sock
docker stop "$(docker ps -q -f label=com.docker.compose.service=web)"
shoal exec clock touch /exit
until [ "$(shoal logs clock | grep -c started)" -ge 2 ]; do sleep 1; done
result state_of web
