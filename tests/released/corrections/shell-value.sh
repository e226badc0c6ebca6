# A new follow does not empty a secret that came from the shell.

project 'environment: {API_KEY: "${API_KEY}"}'
API_KEY=live shoal up --wait

push "$STACK"
allow_failure API_KEY sh -ec "shoal stack follow $GIT/$STACK.git; shoal stack sync"
result shoal exec web sh -c 'echo ${API_KEY:-empty}'
