"""Follows the manual's steps for an untrusted manager, as an admin with a user's context."""

import subprocess
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path

import pytest

from common.identity.csr import generate_key_and_csr
from common.identity.tls import PeerIdentity
from common.identity.token import JoinToken, make_join_token
from examples.lab.host import REPO, Host
from examples.lab.layout import OUTSIDE
from manager.auth.ca.certificates import sign_csr
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.manual import Reader
from tests.harness.pebble import Pebble, pebble
from tests.harness.root_certificates import CertificatePair, make_root_ca
from tests.harness.wait import until

pytestmark = pytest.mark.long

SET_UP = """\
shoal cluster api enable
shoal swarm update --autolock=true
shoal user create alice --role admin
shoal context import alice alice.dockercontext
shoal context use alice
"""
CONNECT_WITH_OLD_CA = "curl --silent --insecure --output /dev/null --cert old-node.pem https://{}:2377/"
DOMAIN = "shoal.example.com"
ROTATE_KEY = "shoal swarm rotate-key"
TOKEN_COMMANDS = (
    "user create ci --role deploy --stack shop --token",
    "user tokens alice --add laptop",
    "user create planted --role admin --token",
)


class FormerManager:
    """Retries what a removed manager knew. Its daemon keeps its old identity, so a spare host joins in its place."""

    def __init__(self, host: Host, spare: Host, manager: Host) -> None:
        self._host = host
        self._spare = spare
        self._manager = manager
        self.join_tokens: list[str] = []
        self.user_tokens: list[str] = []
        self.contexts: list[str] = []

    def try_everything(self) -> None:
        roots = call_host_api(self._manager, "/swarm")["TLSInfo"]["TrustRoot"]  # which are public
        for known in [*self.join_tokens]:
            token = make_join_token(roots, JoinToken.parse(known).secret)
            self._expect_failure(self._spare, "join token", ["swarm", "join", "--token", token, self._manager.ip])

        self._host.run("sh", "-c", "cat > /tmp/ca.pem", stdin=roots)
        api = ["--tlscacert", "/tmp/ca.pem", "-H", f"tcp://{self._manager.ip}:2376"]
        for token in [*self.user_tokens]:
            self._expect_failure(self._host, "", [*api, "version"], token)
        for context in [*self.contexts]:
            self._expect_failure(self._host, "shoal user renew", ["--context", context, "version"])

    def _expect_failure(self, host: Host, message: str, arguments: Sequence[str], token: str = "") -> None:
        command = ["env", "SHOAL_CONFIG=/tmp/config", f"SHOAL_TOKEN={token}", f"{REPO}/.venv/bin/shoal", *arguments]
        result = subprocess.run(host.command(*command), capture_output=True, text=True, timeout=120, check=False)
        assert result.returncode != 0, f"the former manager got in with {arguments}"
        expected = ["the token is invalid", "root CA was rotated"] if token else [message]
        assert any(text in result.stderr for text in expected), result.stderr

    @contextmanager
    def trying(self) -> Iterator[None]:
        stopped = threading.Event()

        def repeat() -> None:
            while not stopped.is_set():
                self.try_everything()

        with ThreadPoolExecutor(1) as pool:
            attempts = pool.submit(repeat)
            try:
                yield
            finally:
                stopped.set()
            attempts.result()
        self.try_everything()


def read_join_tokens(manager: Host) -> list[str]:
    return [*call_host_api(manager, "/swarm")["JoinTokens"].values()]


def issue_node_certificate(manager: Host, root: CertificatePair) -> str:
    """Return a key and a certificate for a manager that stays, as the root's key can issue them."""
    swarm = call_host_api(manager, "/info")["Swarm"]
    node = PeerIdentity(swarm["NodeID"], "manager", swarm["Cluster"]["ID"])
    key, csr = generate_key_and_csr()
    return key + sign_csr(csr, node, timedelta(days=1), root.certificate, root.key)


def form_managers(hosts: ClusterLab, reader: Reader, root: CertificatePair) -> None:
    first, *others = hosts.managers
    reader.write_file("root.pem", root.certificate)
    reader.write_file("root-key.pem", root.key)
    reader.run(f"shoal swarm init --advertise-addr {first.ip} --ca-cert root.pem --ca-key root-key.pem")
    for host in others:
        hosts.cluster.join(host, first)
    hosts.cluster.until_ready(3)


@contextmanager
def acme_server(hosts: ClusterLab, directory: Path) -> Iterator[Pebble]:
    """Run Pebble and its DNS server on the lab's bridge. Every name resolves to the first manager."""
    bridge = ("nsenter", f"--net=/proc/{hosts.rack.require_init().pid}/ns/net", "--")
    with pebble(directory, prefix=bridge, address=OUTSIDE, dns=53) as server:
        server.configure_dns("set-default-ipv4", ip=hosts.managers[0].ip)
        for host in hosts.hosts:
            (host.root / "etc/resolv.conf").write_text(f"nameserver {OUTSIDE}\noptions timeout:1 attempts:1\n")
        yield server


def read_domain_key(reader: Reader, manager: Host) -> str:
    command = f"openssl s_client -connect {manager.ip}:443 -servername {DOMAIN} </dev/null 2>/dev/null"
    script = f"{command} | openssl x509 -noout -pubkey 2>/dev/null || true"
    return until(lambda: reader.run(script).strip(), "the domain is served")


def test_removed_manager_never_gets_back_in(tmp_path: Path) -> None:
    """The test omits the first step, so the former manager stays on the network.

    Only that step stops the old CA's key before the rotation. The key must be useless by the time that there is a new cluster key.
    """
    with lab(managers=3, workers=1, form=False) as hosts, acme_server(hosts, tmp_path) as ca:
        reader = Reader(hosts, "docs/reference/security.md")
        root = make_root_ca()
        form_managers(hosts, reader, root)
        manager, second, untrusted = hosts.managers
        reader.run(SET_UP)
        reader.write_file("acme.pem", ca.roots)
        reader.run(f"shoal web update --acme {ca.directory} --acme-roots acme.pem")
        reader.run(f"shoal cluster dashboard enable {DOMAIN}")
        former_domain_key = read_domain_key(reader, manager)
        reader.write_file("old-node.pem", issue_node_certificate(manager, root))
        connections = [CONNECT_WITH_OLD_CA.format(host.ip) for host in (manager, second)]
        reader.run("\n".join(connections))
        user_tokens = [manager.shoal(*command.split()).strip() for command in TOKEN_COMMANDS]
        on_untrusted = Reader(hosts, "docs/reference/security.md", enter=untrusted.command)
        on_untrusted.run(
            f"export SHOAL_CONFIG=/tmp/config; shoal user renew planted --host tcp://{manager.ip}:2376; "
            "shoal context import planted planted.dockercontext; shoal --context planted node ls"
        )
        unlock_key = untrusted.shoal("swarm", "unlock-key", "-q")
        former = FormerManager(untrusted, hosts.workers[0], manager)
        former.join_tokens += read_join_tokens(untrusted)

        reader.run_block("shoal user create rescue")
        reader.run_block("shoal node rm")
        readable_with_admin_token = read_join_tokens(manager)
        with former.trying():
            reader.run_block("--revoke")
            former.join_tokens += readable_with_admin_token
            former.user_tokens += user_tokens
            former.contexts.append("planted")
            assert "planted" in reader.run_block("shoal notify ls")
            reader.run("shoal user rm planted")

            former_root = manager.shoal("swarm", "ca")
            expect_rejections = "".join(f"if {connection}; then exit 1; fi\n" for connection in connections)
            output = reader.run_block("shoal swarm ca --rotate >", {ROTATE_KEY: expect_rejections + ROTATE_KEY})
            assert "rescue (you) needs the new root certificate" in output
            assert f"The dashboard is at https://{DOMAIN}" in reader.run_block("shoal cluster dashboard replace-key")
            assert read_domain_key(reader, manager) != former_domain_key
            reader.run_block("shoal user renew ci")

        assert reader.run("shoal node ls --format '{{.Hostname}} {{.Status}}'").split() == [
            word for host in hosts.managers[:2] for word in (host.name, "Ready")
        ]
        assert reader.run("shoal user ls -q").split() == ["alice", "ci"]
        assert reader.run("cat new-ca.pem") == manager.shoal("swarm", "ca") != former_root
        assert reader.run("shoal swarm unlock-key -q") != unlock_key
        on_untrusted.run("! shoal swarm join-token -q manager")
