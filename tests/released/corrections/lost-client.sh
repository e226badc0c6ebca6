services "tool: {$IDLE}"
env shoal compose run -T tool sh -c 'echo halfway; sleep 600' >~/printed </dev/null &
client=$!
until grep -q halfway ~/printed; do sleep 0.1; done
job=$(shoal service ls -q)
kill -KILL $client

# The previous release deletes the job, and this one notes it.
read_logs() {
    while shoal service inspect "$job" >/dev/null 2>&1; do
        if (shoal status "$STACK" || true) 2>&1 | grep -q 'client disconnected'; then
            shoal service logs --raw "$job"
            return
        fi
        sleep 0.5
    done
    echo lost
}
result read_logs
