"""Runs Debian's aiosmtpd on the distribution's Python: `python3 mail_server.py SCHEME PORT CERTIFICATE KEY LOGIN MAILDIR`.

The scheme "smtp" offers STARTTLS, "smtps" is encrypted from the start, and "plain" has no TLS. Each requires LOGIN, which is
USER:PASSWORD, and delivers only to example.com.
"""

import asyncio
import ssl
import sys

from aiosmtpd.handlers import Mailbox
from aiosmtpd.smtp import SMTP, AuthResult


class DomainMailbox(Mailbox):
    async def handle_RCPT(self, server, session, envelope, address, options):  # noqa: N802
        if not address.endswith("@example.com"):
            return "550 relay access denied"
        envelope.rcpt_tos.append(address)
        return "250 OK"


async def serve(scheme, port, certificate, key, login, maildir):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    mailbox = DomainMailbox(maildir)

    def authenticate(server, session, envelope, mechanism, data):
        return AuthResult(success=b":".join(data).decode() == login, handled=False)

    def create_session():
        return SMTP(
            mailbox,
            hostname="mail.example.com",
            tls_context=context if scheme == "smtp" else None,
            authenticator=authenticate,
            auth_required=True,
            auth_require_tls=scheme == "smtp",  # it recognizes only STARTTLS
        )

    loop = asyncio.get_running_loop()
    server = await loop.create_server(create_session, "127.0.0.1", port, ssl=context if scheme == "smtps" else None)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
