# A test run does not stop the database that another service uses.

services "db: {$IDLE}" "web: {$IDLE, depends_on: [db]}" "test: {$IDLE, command: 'true', depends_on: [db]}"
shoal up -d web

shoal up --exit-code-from test test
result state_of db
