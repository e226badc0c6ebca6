# Functions for this directory's scripts, in addition to ../helpers.sh. A script ends with `result`.

IDLE='image: nginx, pull_policy: never'

# result COMMAND...: reports the command's output on one line.
result() {
    local output
    output=$("$@")
    echo result: $output
}

# allow_failure TEXT COMMAND...: the command must succeed, or fail with this text.
allow_failure() {
    "${@:2}" 2>&1 | tee ~/.output || grep -qF -- "$1" ~/.output
}

# services DEFINITION...: commits a compose file with these services.
services() {
    echo services: >compose.yaml
    printf '  %s\n' "$@" >>compose.yaml
    commit
}

# write_app VERSION: commits the build context `app`, whose image has this text in /version.
write_app() {
    mkdir -p app
    printf '%s\n' 'FROM nginx' 'COPY version /' >app/Dockerfile
    echo "$1" >app/version
    commit
}

write_rows() { shoal exec db sh -c 'echo rows >/data/rows'; }

read_rows() { shoal exec db sh -c 'cat /data/rows 2>/dev/null || echo empty'; }

# state_of SERVICE
state_of() {
    local containers
    containers=$(shoal ps -q -f "label=com.docker.compose.service=$1") || return
    if [ -n "$containers" ]; then echo running; else echo stopped; fi
}

# presence_of SERVICE
presence_of() {
    local names
    names=$(shoal service ls --format '{{.Name}}') || return
    if grep -q "_$1\$" <<<"$names"; then echo deployed; else echo removed; fi
}

# add_user NAME FLAG...: creates a user, and a context of the same name.
add_user() {
    shoal cluster api enable
    (cd ~ && shoal user create "$@" && shoal context import "$1" "$1.dockercontext")
}

# share_service STACK SERVICE [SETTINGS]: writes a project in ~/STACK with one service on the shared network `backend`.
share_service() {
    shoal network inspect backend >/dev/null 2>&1 || shoal network create -d overlay --label shoal.shared= backend
    mkdir -p ~/"$1"
    echo "{name: $1, services: {$2: {$IDLE, ${3:+$3,} networks: [backend]}}, networks: {backend: {external: true}}}" >~/"$1"/compose.yaml
}

# visibility_of NAME: whether the stack shop resolves the name.
visibility_of() {
    shoal exec shop_web sh -c "sleep 3; if nslookup -type=a $1. >/dev/null; then echo visible; else echo hidden; fi"
}

BASE=localhost:5000/base

# publish_base VERSION [FLAG...]: pushes $BASE with this text in /version, and leaves the node's tag as it was.
publish_base() {
    write_app "$1"
    shoal build -q "${@:2}" -t "$BASE:next" app
    shoal push "$BASE:next"
    local manifests=http://localhost:5000/v2/base/manifests type
    type=$(curl -fsS --noproxy '*' -o ~/.manifest -w '%{content_type}' -H 'Accept: */*' "$manifests/next")
    curl -fsS --noproxy '*' -X PUT -H "Content-Type: $type" --data-binary @"$HOME/.manifest" "$manifests/latest"
    shoal rmi "$BASE:next"
}

# write_site CODE: commits the build context `site`, which extends $BASE.
write_site() {
    mkdir -p site
    printf '%s\n' "FROM $BASE" 'COPY code /' >site/Dockerfile
    echo "$1" >site/code
    commit
}

# ownership_of NAME: whether the stack reports resolves the name to one address, or to several.
ownership_of() {
    local count
    count=$(shoal exec reports_web sh -c "sleep 3; nslookup -type=a $1. | grep -c ^Name:") || return
    if [ "$count" = 1 ]; then echo exclusive; else echo shared; fi
}
