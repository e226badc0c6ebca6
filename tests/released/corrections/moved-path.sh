# A database with a moved path leaves the file and returns. The release's client does not start it empty.

services "db: {$IDLE, volumes: ['./old:/data']}"
released_shoal up -d
write_rows
services "db: {$IDLE, volumes: ['./new:/data']}"
echo 'x-shoal: {paths: {./new: {moved_from: ./old}}}' >>compose.yaml
commit
released_shoal up -d

services "web: {$IDLE}"
released_shoal up -d
services "db: {$IDLE, volumes: ['./new:/data']}"
allow_failure moved_from released_shoal up -d
shoal up -d
result read_rows
