services "db: {$IDLE}" "restore: {$IDLE, profiles: [tools]}"
shoal up --wait
shoal up --wait restore
shoal compose stop restore

shoal compose restart
result state_of restore
