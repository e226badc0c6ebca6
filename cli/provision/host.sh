# Defines the operations that the client runs on a host as root. The client sends this file to `sh -s`, followed by one call.
# It needs only a POSIX shell and the base system, because a bare host may not have Python.
#
#   /opt/shoal/releases/NAME   a virtual environment with one release of Shoal; NAME-python3.N if it was rebuilt for a newer Python
#   /opt/shoal/current         a link to the active release
#   /opt/shoal/rollback        during an upgrade: copies of the files that select the previous installation
#   /opt/shoal/backups         on a manager: the backups that the last upgrade took
#   /usr/local/bin/shoal[d]    links to the executables of the active release

set -u
umask 022
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C DEBIAN_FRONTEND=noninteractive
cd /

BASE=/opt/shoal
DATA=/var/lib/shoal
LOG=/var/log/shoal-install.log
UNIT=/etc/systemd/system/shoald.service
SELECTING_FILES="$UNIT /usr/local/bin/shoal /usr/local/bin/shoald $BASE/current"

# Prints KEY=VALUE lines, which facts.py parses, and changes nothing. A key that describes a list is repeated.
facts() {
    login_user=$1
    echo "kernel=$(uname -s)"
    echo "hostname=$(uname -n)"
    echo "architecture=$(uname -m)"
    echo "machine=$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"
    [ ! -r /etc/os-release ] || (
        . /etc/os-release
        echo "os_id=${ID:-}"
        echo "os_version=${VERSION_ID:-}"
        echo "os_name=${PRETTY_NAME:-}"
    )
    [ ! -d /run/systemd/system ] || echo "systemd=yes"
    for manager in apt-get dnf; do
        ! has "$manager" || echo "package_manager=$manager"
    done
    ! has python3 || echo "default_python=$(python3 --version | cut -d ' ' -f 2)"
    if python=$(find_python); then
        echo "python=$python"
        ! "$python" -I -c 'import ensurepip, venv' || echo "venv=yes"
    fi
    for directory in "$BASE" /opt /; do
        [ ! -d "$directory" ] || break
    done
    echo "free_kib=$(df -Pk "$directory" | sed -n '2s/  */ /gp' | cut -d ' ' -f 4)"
    ip -o address show scope global up | while read -r _ interface _ address _; do
        echo "address=$interface ${address%/*}"
    done
    list_ports tcp 0A
    list_ports udp 07
    ! ip link show wg-shoal >/dev/null 2>&1 || echo "wireguard_device=yes"
    [ -d /proc/sys/net/ipv6 ] || echo "lacks_ipv6=yes"
    echo "groups=$(id -Gn "$login_user")"
    volume_facts
    shoal_facts
}

volume_facts() {
    for directory in "$DATA" /var/lib; do
        [ ! -d "$directory" ] || break
    done
    df -PTk "$directory" | sed 1d | while read -r _ filesystem _ _ free _; do
        echo "data_filesystem=$filesystem"
        echo "data_free_kib=$free"
    done
    [ ! -e "$DATA/volumes" ] || echo "volumes=yes"
    for file in "$DATA/volume-pool.img" "$DATA/volume-pool.uuid"; do
        [ ! -e "$file" ] || echo "volume_pool=yes"
    done
}

# Prints why a disk cannot become the volume pool, or nothing. `shoald setup` checks again before it formats the disk.
check_pool_disk() {
    unfinished=$(cat "$DATA/volume-pool.uuid.new" 2>/dev/null)
    if [ ! -b "$1" ]; then
        echo "is not a block device"
    elif [ -n "$unfinished" ] && [ "$(blkid --probe --output value --match-tag UUID "$1")" = "$unfinished" ]; then
        return 0
    elif [ -n "$(wipefs --no-act "$1")" ] || [ "$(head -c 16M "$1" | tr -d '\0' | wc -c)" != 0 ]; then
        echo "contains data"
    fi
}

# Prints the local ports of a protocol's sockets that are in the given state, in hexadecimal.
list_ports() {
    cat "/proc/net/$1" "/proc/net/${1}6" | sed -n "s/^ *[0-9]*: [0-9A-F]*:\([0-9A-F]*\) [0-9A-F:]* $2 .*/port=$1 \1/p"
}

shoal_facts() {
    intact=$(for release in "$BASE"/releases/*; do ! is_intact "$release" || echo "release=${release##*/}"; done)
    echo "$intact"
    can_start "$intact" || echo "broken=yes"
    [ ! -L "$BASE/current" ] || echo "current_release=$(basename "$(readlink "$BASE/current")")"
    echo "newer_python=$(find_newer_python)"
    for key in node_id cluster_id role; do
        echo "stored_$key=$(read_json_string "$key" "$DATA/swarm/identity.json")"
    done
    echo "data_version=$(read_json_string shoal "$DATA/format.json")"
    ! has_running_containers || echo "running_containers=yes"
    [ ! -e "$UNIT" ] || echo "shoald=$(unit_executable)"
    grep -ls '^ExecStart=.*shoald"\{0,1\}  *[^ ]' "$UNIT" | sed 's/^/custom_unit=/'
    grep -ls '^ExecStart=' "$UNIT".d/*.conf | sed 's/^/custom_unit=/'
    ! grep -qs '^dev *= *true' /etc/shoal/shoald.toml || echo "development=yes"
    [ ! -d "$BASE/rollback" ] || echo "unfinished_upgrade=yes"
    ! has_cluster_identity || echo "cluster_identity=yes"
    info=$(local_shoal info --format '{{json .}}') || return 0
    printf 'info=%s\n' "$info"
    ! has_cluster_identity || return 0
    for kind in service config secret; do
        [ -z "$(local_shoal "$kind" ls --quiet)" ] || echo "objects=${kind}s"
    done
    ! local_shoal network ls --filter scope=swarm --format '{{.Name}}' | grep -qvx ingress || echo "objects=networks"
}

# Tests that a release has all its files and runs. A distribution upgrade may have removed or replaced its Python.
is_intact() {
    [ -e "$1/.complete" ] && "$1/bin/python" -I -c '
import csv, glob, os, sysconfig
os.chdir(sysconfig.get_path("purelib"))
for record in glob.glob("*.dist-info/RECORD"):
    for path, _, size in csv.reader(open(record, encoding="utf-8")):
        assert not size or path.endswith(".pyc") or os.path.getsize(path) == int(size), path
' && "$1/bin/shoald" --version >/dev/null
}

# Tests the installation that systemd starts. $1 has the facts about intact releases.
can_start() {
    executable=$(unit_executable)
    case $executable in
        "$BASE"/releases/*) echo "$1" | grep -qxF "release=$(basename "${executable%/bin/shoald}")" && has shoal ;;
        *) "$executable" --version >/dev/null ;;
    esac
}

# Runs an operation to its end even if the connection is lost, because an interrupted package manager needs manual repair.
# A repeated command waits for it. Its output goes to the log, whose end is printed if it fails.
run_step() {
    exec 3>&1 9>/run/shoal-install.lock
    if ! flock --nonblock 9; then
        report "waiting for an earlier installation to finish"
        flock 9
    fi
    echo "== $(date -u '+%F %T') $*" >>"$LOG"
    first_line=$(($(wc -l <"$LOG") + 1))
    (set -e; "$@") >>"$LOG" 2>&1 9>&-
    status=$?
    [ "$status" = 0 ] || tail -n "+$first_line" "$LOG" | tail -n 10 >&2
    return "$status"
}

# Shows a status on the client. The subshell absorbs the SIGPIPE of a lost connection.
report() {
    (echo "status=$*" >&3) 2>/dev/null || true
}

install_packages() {
    prepare_apt
    report "installing $*"
    if has apt-get; then
        run_apt update || true # one stale source fails the update, although the others may have the packages
        run_apt install --yes --no-install-recommends "$@"
    else
        dnf install --assumeyes "$@"
    fi
}

add_apt_archive() {
    install_packages ca-certificates gpg-agent software-properties-common
    report "adding $1"
    add-apt-repository --yes --no-update "$1"
}

# Retries while another process has one of apt's locks. apt's own timeout covers neither the package lists nor the downloads.
run_apt() {
    retries=300
    until output=$(apt-get "$@" 2>&1); do
        case $output in *"Could not get lock"*) retries=$((retries - 1)) ;; *) retries=0 ;; esac
        [ "$retries" != 0 ] || break
        report "waiting for another apt process to finish"
        sleep 2
    done
    printf '%s\n' "$output"
    [ "$retries" != 0 ]
}

# Waits for the automatic updates of a new server. Then finishes any package installation that a power failure interrupted.
prepare_apt() {
    for _ in $(seq 300); do
        lslocks --notruncate --output PATH | grep -qE '^/var/(lib/apt|lib/dpkg|cache/apt)/' || break
        report "waiting for another apt process to finish"
        sleep 2
    done
    [ -z "$(ls /var/lib/dpkg/updates 2>/dev/null)" ] || dpkg --configure --pending || true
}

# Installs the uploaded bundle of a release without activating it. Any further arguments are passed to pip.
stage() {
    release=$BASE/releases/$1
    shift
    if ! is_intact "$release"; then
        python=$(find_python)
        report "creating a Python environment"
        rm -rf "$release/.complete" "$release"
        "$python" -I -m venv "$release"
        "$python" -I -m zipfile --extract "$release.zip" "$release/wheels"
        report "installing Shoal and its Python dependencies"
        "$release/bin/python" -I -m pip install --disable-pip-version-check --no-input --no-cache-dir --progress-bar off \
            --only-binary :all: --find-links "$release/wheels" "$@" "$release"/wheels/shoal-*.whl
        rm -r "$release/wheels"
        "$release/bin/shoald" --version
        sync --file-system "$release"
        touch "$release/.complete"
    fi
    rm -f "$release.zip"
}

# Succeeds if a staged release already has the packages of a pip requirement.
has_requirement() {
    "$BASE/releases/$1/bin/python" -I -m pip install --disable-pip-version-check --no-input --no-index "$2"
}

# Adds a pip requirement to a staged release, and changes no installed package. Further arguments are passed to pip.
add_requirement() {
    release=$BASE/releases/$1
    requirement=$2
    shift 2
    report "installing $requirement"
    rm -rf "$release/wheels"
    mkdir "$release/wheels"
    if [ -e "$release.zip" ]; then
        "$release/bin/python" -I -m zipfile --extract "$release.zip" "$release/wheels"
        rm "$release.zip"
    fi
    "$release/bin/python" -I -m pip list --disable-pip-version-check --format freeze >"$release/wheels/installed.txt"
    "$release/bin/python" -I -m pip install --disable-pip-version-check --no-input --no-cache-dir --progress-bar off \
        --only-binary :all: --find-links "$release/wheels" --constraint "$release/wheels/installed.txt" "$@" "$requirement"
    rm -r "$release/wheels"
    sync --file-system "$release"
}

# Starts a staged release, optionally with a volume pool and a setup flag.
# The link `current` changes last, so it proves that the setup has finished.
activate() {
    prepare_apt
    report "installing packages and starting shoald"
    "$BASE/releases/$1/bin/shoald" setup --yes ${2:+"--volume-pool=$2"} ${3:+"$3"}
    mkdir -p /usr/local/bin
    replace_link "$BASE/current/bin/shoal" /usr/local/bin/shoal
    replace_link "$BASE/current/bin/shoald" /usr/local/bin/shoald
    sync --file-system /etc /usr/local/bin
    replace_link "releases/$1" "$BASE/current"
}

check_settings() {
    report "checking the settings"
    "$BASE/releases/$1/bin/shoald" --check >/dev/null
}

restart_daemon() {
    report "restarting shoald"
    "$(unit_executable)" --check >/dev/null
    systemctl reset-failed shoald.service || true
    systemctl restart shoald.service
}

# Activates a release in place of an installation that does not work, so there is nothing to revert to.
replace_release() {
    activate "$1" "" --no-wait
    discard_rollback
}

# Activates a release and keeps what is needed to revert. If an earlier upgrade is unfinished, its copies are the good ones.
begin_upgrade() {
    if [ ! -d "$BASE/rollback" ]; then
        rm -rf "$BASE/rollback.new"
        mkdir "$BASE/rollback.new"
        for file in $SELECTING_FILES; do
            ! exists "$file" || cp -a "$file" "$BASE/rollback.new/"
        done
        sync --file-system "$BASE"
        mv "$BASE/rollback.new" "$BASE/rollback"
    fi
    activate "$1" "" --no-wait
}

revert_upgrade() {
    [ -d "$BASE/rollback" ] || return 0
    report "reverting to the version that was installed before"
    for file in $SELECTING_FILES; do
        if exists "$BASE/rollback/${file##*/}"; then
            rm -f "$file.new" # the Rust coreutils' cp cannot replace a link to a directory
            cp -aT "$BASE/rollback/${file##*/}" "$file.new"
            mv -T "$file.new" "$file"
        else
            rm -f "$file"
        fi
    done
    systemctl daemon-reload
    systemctl reset-failed shoald.service || true
    systemctl restart shoald.service
    sync --file-system /etc /usr/local/bin
    discard_rollback
}

# Deletes the backups of earlier upgrades, and all releases except the active one, the previous one and those still in use.
finish_upgrade() {
    active=$(readlink "$BASE/current")
    previous=$(readlink "$BASE/rollback/current" || true)
    discard_rollback
    [ "$active" != "$previous" ] || return 0
    for release in "$BASE"/releases/*; do
        case ${release#"$BASE"/} in "$active" | "$previous") continue ;; esac
        echo "$release/" | grep -qsFf - /proc/[0-9]*/cmdline || rm -rf "$release/.complete" "$release"
    done
    name=${active#releases/}
    for backup in "$BASE"/backups/before-*.backup; do
        case $backup in */before-"${name%-python3.*}"-*) ;; *) rm -f "$backup" ;; esac
    done
}

discard_rollback() {
    rm -rf "$BASE/rollback.old"
    [ ! -d "$BASE/rollback" ] || mv "$BASE/rollback" "$BASE/rollback.old"
    rm -rf "$BASE/rollback.old"
}

grant_access() {
    usermod --append --groups shoal "$1"
}

# Omits systemd's own messages, of which each restart logs enough to hide the cause of a crash.
daemon_log() {
    journalctl --identifier shoald --lines 10 --output cat --no-pager
}

leave() {
    rm -rf "$BASE/backups" # they contain the cluster's keys
    local_shoal swarm leave --force --yes # `cluster remove` has checked the data
}

# Removes Shoal with the staged release $1. $2 may be --delete-data. Only the daemon knows each container's stop signal.
uninstall() {
    release=$BASE/releases/$1
    shift
    report "stopping containers"
    for container in $(local_shoal ps --quiet); do
        local_shoal stop "$container" &
    done
    wait
    report "uninstalling Shoal"
    "$release/bin/shoald" setup --remove --teardown --yes "$@"
    for link in /usr/local/bin/shoal /usr/local/bin/shoald; do
        case $(readlink "$link") in "$BASE"/*) rm "$link" ;; esac
    done
    [ $# = 0 ] || rm -rf /etc/shoal "$BASE/backups" "$LOG"
    rm -rf "$BASE/current" "$BASE"/rollback* "$BASE/releases"
    rmdir --ignore-fail-on-non-empty "$BASE"
}

# Prints the path of a Python that can run shoald. Portable builds lack system calls that it needs.
find_python() {
    is_suitable='import os, sys; sys.exit(sys.version_info < (3, 11) or not {"memfd_create", "pidfd_open"} <= set(dir(os)))'
    for name in /usr/bin/python3 python3 python3.14 python3.13 python3.12 python3.11; do
        if has "$name" && "$name" -I -c "$is_suitable"; then
            command -v "$name"
            return 0
        fi
    done
    return 1
}

# Prints the version of the distribution's Python if it is newer than that of the active release.
find_newer_python() {
    print_minor='import sys; print(sys.version_info.minor)'
    active_minor=$("$BASE/current/bin/python" -I -S -c "$print_minor") || return 0
    system_minor=$(/usr/bin/python3 -I -S -c "$print_minor") || return 0
    [ "$system_minor" -le "$active_minor" ] || echo "3.$system_minor"
}

# Runs the client that belongs to this host's daemon, regardless of root's contexts.
local_shoal() {
    client=$(dirname "$(unit_executable)")/shoal
    [ -x "$client" ] || client=shoal
    timeout 120 "$client" -H unix:///run/shoal/shoal.sock "$@"
}

# Prints "NAME" for each named volume that a cluster has placed here, and "NAME TIME" for each complete replica.
list_cluster_volumes() {
    for directory in "$DATA"/volumes/*; do
        grep -qs '"number": *[1-9]' "$directory/home.json" || continue
        [ -z "$(read_json_string former "$directory/home.json")" ] || continue
        is_anonymous "$directory/volume.json" || echo "${directory##*/}"
    done
    for directory in "$DATA"/volumes/.copies/*; do
        taken=$(read_json_string taken "$directory/copy.json")
        [ -n "$taken" ] || continue
        is_anonymous "$directory/copy.json" || echo "${directory##*/} $taken"
    done
}

# Prints "file NAME BASE64" for the node's assignments, and for each secret and config of its tasks as TASK_ID/NUMBER.
print_task_files() {
    [ -e "$DATA/session/assignments" ] || return 0
    print_file assignments "$DATA/session/assignments"
    for path in /run/shoal/tasks/*/[0-9]*; do
        [ ! -f "$path" ] || print_file "${path#/run/shoal/tasks/}" "$path"
    done
}

print_file() {
    printf 'file %s ' "$1"
    base64 -w 0 "$2" || exit 1
    echo
}

is_anonymous() {
    grep -qsF '"com.docker.volume.anonymous"' "$1"
}

# Containers outlive the daemon. Each has a monitor with files in the state directory.
has_running_containers() {
    grep -qsa -- '--conmon-pidfile.[/]run/shoal/' /proc/[0-9]*/cmdline
}

has_cluster_identity() {
    [ -n "$(read_json_string cluster_id "$DATA/swarm/identity.json")" ]
}

read_json_string() {
    grep -os "\"$1\": *\"[^\"]*" "$2" | sed -n '1s/.*"//p'
}

unit_executable() {
    sed -n 's/^ExecStart="\{0,1\}\([^"]*shoald\).*/\1/p' "$UNIT" 2>/dev/null
}

replace_link() {
    ln -sfn "$1" "$2.new"
    mv -T "$2.new" "$2"
}

exists() {
    [ -e "$1" ] || [ -L "$1" ]
}

has() {
    command -v "$1" >/dev/null
}
