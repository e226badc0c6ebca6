printf '%s\n' 'FROM nginx' "ARG URL=$GIT" 'ADD $URL/tool /' >Dockerfile
echo 'services: {web: {build: ., restart: always}}' >compose.yaml
echo old >/tmp/repositories/tool
shoal up --wait
echo new >/tmp/repositories/tool
shoal up --wait
result shoal exec web cat /tool
