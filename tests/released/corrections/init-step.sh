services "db: {$IDLE}" "init: {$IDLE, command: [echo, migrated], depends_on: [db]}"
if timeout 30 shoal up init; then result echo returned; else result echo waiting; fi
