write_alias() { services "db: {$IDLE, networks: {default: {aliases: [$1]}}}"; }

write_alias postgres
shoal up --wait
shoal exec db sh -c 'echo kept >/session'

write_alias 'postgres, database'
shoal up --wait
result shoal exec db sh -c 'cat /session 2>/dev/null || echo restarted'
