# Rolling back a renamed database returns its anonymous volume.

services "db: {$IDLE, volumes: [/data]}"
shoal up --wait
write_rows

services "postgres: {$IDLE, volumes: [/data]}"
shoal up --wait
shoal rollback
result read_rows
