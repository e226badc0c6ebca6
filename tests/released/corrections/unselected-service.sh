services "web: {$IDLE}" "db: {$IDLE, profiles: [tools], volumes: [/data]}"
shoal up --wait --profile tools
write_rows
shoal down
shoal volume prune -f
shoal up --wait --profile tools
result read_rows
