web_on() { echo "web: {$IDLE, x-shoal: {web: 'shop.localhost:$1', ready_timeout: 10s}, deploy: {$2}}"; }

services "$(web_on 80 '')"
shoal up --wait

services "$(web_on 81 'placement: {constraints: [node.platform.os==linux]}')"
if shoal up --wait; then result echo deployed; else result echo failed; fi
