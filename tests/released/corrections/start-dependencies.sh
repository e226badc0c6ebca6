# As in Compose, `start SERVICE` also starts its stopped dependencies.

services "db: {$IDLE}" "web: {$IDLE, depends_on: [db]}"
shoal up --wait
shoal compose stop

allow_failure db shoal compose start web
result state_of db
