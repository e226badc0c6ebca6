"""Runs Debian's ufw, firewalld, iptables-persistent and nftables in lab hosts, each configured to allow only SSH."""

import shutil
from typing import NamedTuple

from examples.lab.host import REPO, Host

_FILES = REPO / ".venv/firewalls"  # unpacked by packaging/firewalls

# The lab's SSH server already overlays /usr, and overlays cannot be nested deeply, so this one replaces it.
_MOUNT_SCRIPT = r"""
layers=/tmp/firewalls/usr
[ ! -d /tmp/server/packages ] || layers=$layers:/tmp/server/packages/usr
mkdir -p /run/base /run/local /tmp/firewalls/log
mount --bind / /run/base
mount --bind /usr/local /run/local
mount -t overlay overlay -o "ro,lowerdir=$layers:/run/base/usr" /usr
mount --bind /run/local /usr/local
"""
_UFW_SETUP = r"""
cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw/
ufw allow 22/tcp
ufw --force enable
"""
_FIREWALLD_SETUP = r"""
cat >/etc/lab-dbus.conf <<END
<busconfig>
  <listen>unix:path=/run/dbus/system_bus_socket</listen>
  <policy context="default"><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy>
</busconfig>
END
"""
_FIREWALLD_START = r"""
mkdir -p /run/dbus
setsid --fork dbus-daemon --config-file=/etc/lab-dbus.conf >/tmp/firewalls/log/dbus 2>&1
until [ -S /run/dbus/system_bus_socket ]; do sleep 0.1; done
setsid --fork firewalld --nofork --nopid --log-target=console >/tmp/firewalls/log/firewalld 2>&1
until firewall-cmd --state; do sleep 1; done
"""
# As in Oracle Cloud's images. The administrator has opened the VXLAN port in the same style as SSH.
_FINAL_REJECT_SETUP = r"""
cat >/etc/iptables/rules.v4 <<END
*filter
-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
-A INPUT -p icmp -j ACCEPT
-A INPUT -i lo -j ACCEPT
-A INPUT -p tcp -m state --state NEW --dport 22 -j ACCEPT
-A INPUT -p udp -m state --state NEW --dport 4789 -j ACCEPT
-A INPUT -j REJECT --reject-with icmp-host-prohibited
-A FORWARD -j REJECT --reject-with icmp-host-prohibited
COMMIT
END
"""
_NFTABLES_SETUP = r"""
cat >/etc/nftables.conf <<END
flush ruleset
table inet filter {
  chain input {
    type filter hook input priority filter
    ct state established,related accept
    iif lo accept
    meta l4proto ipv6-icmp accept
    tcp dport 22 accept
    counter drop
  }
  chain forward {
    type filter hook forward priority filter; policy drop
  }
}
END
"""


class HostFirewall(NamedTuple):
    """Holds the shell scripts that operate one firewall. `dump` prints its active and stored rules."""

    setup: str
    start: str
    reload: str
    dump: str

    def boot(self, host: Host) -> None:
        """Start the firewall on a host that has just booted, after installing it if necessary."""
        assert _FILES.exists(), "the firewalls are missing: run packaging/firewalls"
        files = host.root / "tmp/firewalls"
        is_installed = files.exists()
        if not is_installed:
            shutil.copytree(_FILES, files, symlinks=True, ignore=shutil.ignore_patterns("locale", "man", "doc"))
            host.run("sh", "-ec", "cd /tmp/firewalls; cp -a etc /; [ ! -d lib ] || cp -a lib usr/")
        host.run("sh", "-ec", _MOUNT_SCRIPT)
        if not is_installed:
            host.run("sh", "-ec", self.setup)
        host.run("sh", "-ec", self.start)


_IPTABLES_DUMP = "iptables -S; ip6tables -S"
FIREWALLS = {
    "ufw": HostFirewall(_UFW_SETUP, "/lib/ufw/ufw-init start", "ufw reload", f"ufw show added; {_IPTABLES_DUMP}"),
    "firewalld": HostFirewall(
        _FIREWALLD_SETUP,
        _FIREWALLD_START,
        "firewall-cmd --reload",
        "firewall-cmd --list-all-zones; firewall-cmd --permanent --list-all-zones",
    ),
    "iptables": HostFirewall(
        _FINAL_REJECT_SETUP, "netfilter-persistent start", "netfilter-persistent reload", _IPTABLES_DUMP
    ),
    "nftables": HostFirewall(
        _NFTABLES_SETUP, "nft -f /etc/nftables.conf", "nft -f /etc/nftables.conf", "nft -s list table inet filter"
    ),
}
