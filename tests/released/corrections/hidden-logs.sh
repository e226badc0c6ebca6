# An attached `up` omits the logs of a service with `attach: false`.

services "quiet: {$IDLE, attach: false, command: sh -c 'echo output-of-quiet; sleep 3'}" \
    "test: {$IDLE, command: sh -c 'echo output-of-test; sleep 3'}"

shoal up | tee .log
result sh -c "sed -n 's/.*| output-of-//p' .log | sort"
