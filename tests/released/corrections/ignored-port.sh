shoal service create --quiet --no-resolve-image --name site --publish mode=host,target=80,published=8080 nginx
shoal service update --quiet --no-resolve-image --publish-rm mode=host,target=80 --restart-delay 1s site

state_of_port() { shoal ps --format '{{.Ports}}' | grep -q 8080 && echo published || echo closed; }
result state_of_port
