services "db: {$IDLE, volumes: [/data]}"
shoal up --wait
write_rows
services "db: {$IDLE, volumes: [/state]}"
shoal up --wait
shoal volume prune -f
shoal rollback
result read_rows
