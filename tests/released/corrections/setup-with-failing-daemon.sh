# The service cannot start, because the node's daemon already uses its data directory.
repo=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../..")

# The setup must change nothing that the host shares with this machine.
for directory in /proc/sys/fs "$repo/.venv/bin"; do mount --bind -o ro "$directory" "$directory" || exit; done
for directory in /usr/local /var/log; do mount -t tmpfs tmpfs "$directory" || exit; done
mkdir -p /usr/local/sbin /run/systemd/system /etc/shoal
install "$repo/tests/harness/systemctl" /usr/local/sbin
printf '#!/bin/sh\nexec tail /var/log/shoald.log\n' | install /dev/stdin /usr/local/sbin/journalctl
ln -s /bin/false /usr/local/sbin/apt-get
ln -s /bin/false /usr/local/sbin/apt-mark
echo 'state = "/run/second-shoal"' >/etc/shoal/shoald.toml

code=0
PATH=/usr/local/sbin:$PATH "$repo/.venv/bin/python" -m shoal daemon setup --yes --no-firewall --volume-pool off >output 2>&1 || code=$?
/usr/local/sbin/systemctl stop shoald
cat output
result echo "$code" "$(grep -o -e 'Shoal is running' -e 'the daemon exits' output)"
