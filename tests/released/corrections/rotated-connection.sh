shoal cluster api enable
shoal user create anna --role view
shoal context import anna anna.dockercontext
until shoal --context anna service ls; do sleep 0.2; done

(timeout 45 shoal --context anna events --since 1h >events 2>&1 || echo $? >status) &
until [ -s events ]; do sleep 0.1; done
shoal swarm ca --rotate --quiet
wait

connection() { [ "$(cat status)" = 124 ] && echo open || echo closed; }
result connection
