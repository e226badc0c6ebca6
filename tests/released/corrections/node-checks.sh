# The node's local CA has expired, and the cluster has no notification receiver.
web=$(shoal info --format '{{.DockerRootDir}}')/web
mkdir -p "$web"
openssl req -new -newkey rsa:2048 -nodes -keyout key.pem -subj /CN=expired -out request.pem
openssl x509 -req -in request.pem -signkey key.pem -days -1 -out "$web/authority.pem"
{ shoal doctor || true; } | grep 'local CA has expired'
for _ in $(seq 20); do
    shoal status --all >~/.status || break
    sleep 2
done
if grep 'local CA has expired' ~/.status; then result echo problem; else result echo working; fi
