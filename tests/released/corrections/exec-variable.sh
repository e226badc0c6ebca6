# As in Docker, `exec -e NAME` leaves the variable unset if the client has no value for it.

services "web: {$IDLE}"
shoal up --wait

container=$(shoal ps -q -f label=com.docker.compose.service=web)
result docker -H unix:///run/shoal/shoal.sock exec -e MISSING "$container" sh -c 'if [ "${MISSING+set}" ]; then echo empty; else echo unset; fi'
