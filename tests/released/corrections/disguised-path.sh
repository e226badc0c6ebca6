# Only the node may report the Compose projects that a deploy can import.
socket=$(shoal context inspect --format '{{.Endpoints.docker.Host}}')
forged='[{"NodeID": "'$(shoal info --format '{{.Swarm.NodeID}}')'", "Engine": "Shoal"}]'
body='{"Project": {"services": {"web": {"image": "localhost:5000/web"}}}, "ComposeProjects": '$forged'}'

response=$(curl -sS --path-as-is --unix-socket "${socket#unix://}" --json "$body" "http://shoal/shoal/v1/cluster/./stacks/$STACK")
case $response in
*'has containers that `docker compose` created'*) result echo trusted ;;
*'not found'*) result echo refused ;;
*) result echo "$response" ;;
esac
