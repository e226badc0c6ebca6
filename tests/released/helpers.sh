# Functions for VERSION/scripts/*.sh. A script defines `run`, and optionally `setup`.
# The release runs both with ROUND=1, and the upgraded node then calls `run` with ROUND=2. A new node runs both with ROUND=2.

setup() { :; }

# project SETTINGS: commits a compose file whose service `web` has these additional settings.
project() {
    echo "services: {web: {image: nginx, pull_policy: never, restart: always, $1}}" >compose.yaml
    commit
}

commit() {
    printf '%s\n' '.*' '*.env' dist clones >.gitignore
    [ -d .git ] || git init -q -b main
    git add -A
    git -c user.name=me -c user.email=me@example.com commit -q --allow-empty -m change
}

# push NAME [BRANCH]: publishes the files as $GIT/NAME.git.
push() {
    local repository=/tmp/repositories/$1.git
    commit
    [ -d "$repository" ] || git init -q --bare -b main "$repository"
    git push -qf "$repository" "HEAD:refs/heads/${2:-main}"
    git -C "$repository" update-server-info
}

# Changes to a new shallow clone, as in a CI job.
clone() {
    git clone -q --depth 1 "file://$PWD" "clones/$ROUND/$STACK"
    cd "clones/$ROUND/$STACK"
}

released_shoal() { PYTHONPATH=$RELEASED command shoal "$@"; }

# expect EXPECTED ACTUAL
expect() { [ "$1" = "$2" ] || { echo "expected '$1', got '$2'"; exit 1; }; }

# expect_inside EXPECTED WORDS [STACK]: expands the words in the service `web`.
expect_inside() {
    local actual
    actual=$(shoal exec "${3:-$STACK}_web" sh -c "echo $2")
    expect "$1" "$actual"
}
