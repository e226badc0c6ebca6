"""Sends notifications to a real SMTP server, which requires TLS and a password."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from email import message_from_bytes
from email.message import EmailMessage
from email.policy import default
from pathlib import Path

import pytest

from tests.harness.certificates import CertificateAuthority
from tests.harness.cluster import DaemonCluster
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.file_search import files_containing
from tests.harness.outside_servers import listening_server
from tests.harness.ports import free_port
from tests.harness.wait import until

USER = "shoal@example.com"
PASSWORD = "sesame-open-wide"
RECIPIENTS = ("ops@example.com", "oncall@example.com")


class MailSetup:
    """Holds one mail server and the receiver `mail`, which uses it."""

    def __init__(self, manager: Daemon, ca: CertificateAuthority, directory: Path) -> None:
        self._manager = manager
        self._ca = ca
        self._directory = directory
        self._port = free_port()

    @contextmanager
    def serving(self, scheme: str, password: str = PASSWORD, address: str = "127.0.0.1") -> Iterator[None]:
        """Run the server with a certificate for `address`."""
        certificate, key = self._ca.issue("mail", use="server", address=address)
        arguments = (scheme, str(self._port), certificate, key, f"{USER}:{password}", self._directory / "maildir")
        command = ("/usr/bin/python3", "-I", REPO / "tests/harness/mail_server.py", *arguments)
        with listening_server(self._manager, self._port, command):
            yield

    def add_receiver(self, scheme: str, *flags: str, password: str = PASSWORD) -> None:
        file = self._directory / "password"
        file.write_text(f"{password}\n")
        url = f"{scheme}://{USER.replace('@', '%40')}@127.0.0.1:{self._port}"
        mail_flags = ("--from", USER, *(f"--to={each}" for each in RECIPIENTS), "--password-file", str(file))
        result = self._manager.shoal("notify", "add", "mail", url, *mail_flags, *flags)
        assert result.returncode == 0, result.stderr

    def send_test(self) -> subprocess.CompletedProcess[str]:
        result = self._manager.shoal("notify", "test", "mail")
        assert PASSWORD not in result.stdout + result.stderr
        return result

    def list_messages(self) -> list[EmailMessage]:
        files = self._directory.glob("maildir/new/*")
        return [message_from_bytes(file.read_bytes(), policy=default) for file in files]


@pytest.fixture(scope="module")
def ca(tmp_path_factory: pytest.TempPathFactory) -> CertificateAuthority:
    return CertificateAuthority(tmp_path_factory.mktemp("mail") / "ca")


@pytest.fixture(scope="module")
def manager(ca: CertificateAuthority) -> Iterator[Daemon]:
    with daemon(start=False) as shoald:
        shoald.start(env={"SSL_CERT_FILE": str(ca.file)})
        DaemonCluster([shoald]).init()
        yield shoald


@pytest.fixture
def mail(manager: Daemon, ca: CertificateAuthority, tmp_path: Path) -> Iterator[MailSetup]:
    yield MailSetup(manager, ca, tmp_path)
    manager.shoal("notify", "rm", "mail")


@pytest.mark.parametrize("scheme", ["smtp", "smtps"])
def test_alert_is_mailed_over_tls_with_a_password(manager: Daemon, mail: MailSetup, scheme: str) -> None:
    spec = {"ContainerSpec": {"Image": "localhost:1/nosuch"}, "RestartPolicy": {"Condition": "none"}}
    manager.call_api("/services/create", "POST", body={"Name": scheme, "TaskTemplate": spec})

    def has_failed() -> bool:
        tasks = manager.call_api("/tasks", filters={"service": [scheme]})
        return any("localhost:1/nosuch" in task["Status"].get("Err", "") for task in tasks)

    until(has_failed, "the pull has failed, so that the alert can name the image")
    with mail.serving(scheme):
        mail.add_receiver(scheme, "--after", "1s", "--only", "services")
        (message,) = until(mail.list_messages, "the alert is delivered", every=0.1)
    manager.call_api(f"/services/{scheme}", "DELETE")

    assert message["Subject"].startswith(f"Shoal: service {scheme} has 0 of 1 tasks running")
    assert "localhost:1/nosuch" in message.get_content()
    assert message["X-MailFrom"] == USER
    assert message["X-RcptTo"] == ", ".join(RECIPIENTS)
    assert not files_containing(manager.directory, PASSWORD.encode())


@pytest.mark.parametrize(
    ("server", "error"),
    [
        ({"scheme": "smtp", "password": "changed"}, "rejected the user name or password: 535 5.7.8"),
        ({"scheme": "smtp", "address": "127.0.0.2"}, "certificate"),
        ({"scheme": "plain"}, "does not support STARTTLS"),
    ],
)
def test_failed_delivery_names_its_cause(mail: MailSetup, server: dict[str, str], error: str) -> None:
    mail.add_receiver("smtp", "--only", "nodes")
    with mail.serving(**server):
        result = mail.send_test()

    assert result.returncode == 1
    assert error in result.stderr
    assert not mail.list_messages()


def test_password_can_have_any_characters(mail: MailSetup) -> None:
    mail.add_receiver("smtp", "--only", "nodes", password="Schlüssel €")
    with mail.serving("smtp", password="Schlüssel €"):
        assert mail.send_test().returncode == 0
    assert len(mail.list_messages()) == 1


def test_rejected_recipient_does_not_silence_the_others(mail: MailSetup) -> None:
    mail.add_receiver("smtp", "--only", "nodes", "--to=former@example.org")
    with mail.serving("smtp"):
        result = mail.send_test()

    (message,) = mail.list_messages()
    assert message["X-RcptTo"] == ", ".join(RECIPIENTS)
    assert "former@example.org" in result.stdout
