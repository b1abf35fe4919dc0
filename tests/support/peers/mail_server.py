"""An SMTP server that appends each mail to a file. While the file `hold` exists, it withholds the acknowledgement.

Arguments: a directory, an address, and for STARTTLS with a password (`lvs`, `secret`) a certificate and its key.
"""

import asyncio
import email
import json
import os
import ssl
import sys
from email import policy

from aiosmtpd.smtp import SMTP, AuthResult

directory, address, *cert_and_key = sys.argv[1:]


def store(record):
    with open(os.path.join(directory, "mails"), "a") as file:
        file.write(json.dumps(record) + "\n")


class Recorder:
    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=policy.default)
        record = {
            "id": mail["message-id"],
            "subject": mail["subject"],
            "from": envelope.mail_from,
            "to": envelope.rcpt_tos,
            "text": mail.get_content().replace("\r\n", "\n"),
            "encrypted": session.ssl is not None,
        }
        store(record)
        while os.path.exists(os.path.join(directory, "hold")):
            await asyncio.sleep(0.1)
        return "250 OK"


def authenticate(server, session, envelope, mechanism, data):
    return AuthResult(success=(data.login, data.password) == (b"lvs", b"secret"))


async def serve():
    options = {}
    if cert_and_key:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(*cert_and_key)
        options = {
            "tls_context": context,
            "require_starttls": True,
            "authenticator": authenticate,
            "auth_required": True,
        }
    server = await asyncio.get_running_loop().create_server(lambda: SMTP(Recorder(), **options), address, 25)
    await server.serve_forever()


asyncio.run(serve())
