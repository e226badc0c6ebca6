# `up -V` renews the anonymous volume of an unchanged service.

services "db: {$IDLE, volumes: [/data]}"
shoal up -d
write_rows

shoal up -d -V
result read_rows
