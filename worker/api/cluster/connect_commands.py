"""Formats the commands that connect a user's client with a token.

The client reads a token only from SHOAL_TOKEN, and uses it for every context. The commands therefore do not export it, but
write a script that sets it for one run of `shoal`. That run cannot select another cluster: -H conflicts with --context, and
the server must have a certificate from this cluster's CA.
"""

from __future__ import annotations

import shlex

_CLUSTER_ID_LENGTH = 6  # distinguishes clusters that have the same user name

# The shell reads the whole subshell before it runs it, so the prompt cannot consume a pasted line.
_COMMANDS = """\
(
set -e
umask 077
dir={directory}
mkdir -p "$dir"
printf 'Token (empty keeps a saved one): '
read -rs token
echo
[ -z "$token" ] || echo "$token" > "$dir/token"
echo {roots} > "$dir/ca.pem"
echo '#!/bin/sh' > "$dir/shoal"
cat >> "$dir/shoal" <<'END'
dir={directory}
export SHOAL_TOKEN="$(cat "$dir/token")"
exec shoal -H {host} --tlsverify --tlscacert "$dir/ca.pem" "$@"
END
chmod +x "$dir/shoal"
echo "For this cluster, run $dir/shoal instead of shoal."
)"""


def format_connect_commands(user: str, host: str, cluster_id: str, roots: str) -> str:
    """Return commands for bash or zsh, which ask for the token. `roots` is the cluster's CA, as PEM."""
    name = shlex.quote(f"{user}-{cluster_id[:_CLUSTER_ID_LENGTH]}")
    return _COMMANDS.format(directory=f"~/.shoal/{name}", host=shlex.quote(host), roots=shlex.quote(roots.strip()))
