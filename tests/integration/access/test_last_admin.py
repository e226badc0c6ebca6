"""Tests that the CLI stops before it removes or demotes the last admin."""

from tests.harness.daemon import daemon


def test_last_admin_needs_consent() -> None:
    with daemon() as node:
        assert node.shoal("swarm", "init", "--advertise-addr", node.address).returncode == 0
        for name in ("ann", "bob"):
            assert node.shoal("user", "create", name, "--role", "admin", "--token").returncode == 0

        both = node.shoal("user", "rm", "missing", "ann", "bob")
        assert (both.returncode, "Without ann, bob," in both.stderr, "--yes" in both.stderr) == (1, True, True)
        assert node.shoal("user", "ls", "-q").stdout.split() == ["ann", "bob"]

        assert node.shoal("user", "update", "bob", "--role", "view").returncode == 0
        assert "Nothing was changed" in node.shoal("user", "update", "ann", "--role", "view").stderr

        removed = node.shoal("user", "rm", "--yes", "ann")
        assert (removed.returncode, removed.stderr.startswith("WARNING: Without ann,")) == (0, True)
