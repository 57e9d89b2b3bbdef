"""A real SMTP server on loopback, which keeps what it is sent."""

import asyncio
import email
import email.policy
import json
import ssl
from collections.abc import Sequence
from email.message import Message
from typing import Self

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session
from metlog_process import free_port


class MailServer:
    """`tls` is as in a receiver's configuration. With a `password`, the user `metlog` must log in."""

    def __init__(self, tls: str = "none", context: ssl.SSLContext | None = None, password: str = "") -> None:
        self.tls = tls
        self.password = password
        self.messages: list[Message] = []
        self.recipients: list[str] = []
        # The replies to the next attempts at each address.
        self.refusals: dict[str, list[str]] = {}
        # The replies to the next messages, which are kept all the same.
        self.message_replies: list[str] = []
        # How long the server takes to accept each of the next messages.
        self.delays: list[float] = []
        self.logins = 0
        self.controller = Controller(
            self,
            hostname="127.0.0.1",
            port=free_port(),
            server_hostname="localhost",
            ready_timeout=60,
            ssl_context=context if tls == "implicit" else None,
            tls_context=context if tls == "starttls" else None,
            require_starttls=tls == "starttls",
            # aiosmtpd counts only STARTTLS as encryption.
            auth_require_tls=tls != "implicit",
            authenticator=self.authenticate,
        )

    def __enter__(self) -> Self:
        self.controller.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.controller.stop()

    def receiver(self, name: str, to: Sequence[str] = ("ann@example.org",), **changes: str) -> str:
        """The configuration of a receiver that sends here."""
        keys = {"name": name, "type": "email", "server": f"127.0.0.1:{self.controller.port}", "tls": self.tls}
        login = {"username": "metlog", "password": self.password} if self.password else {}
        every = {**keys, **login, "from": "metlog <metlog@example.org>", "to": to, **changes}
        return "[[alert.receivers]]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in every.items())

    def authenticate(
        self, _server: SMTP, _session: Session, _mail: Envelope, _how: str, login: LoginPassword
    ) -> AuthResult:
        self.logins += 1
        if login == (b"metlog", self.password.encode()):
            return AuthResult(success=True)
        # A careless server repeats the password.
        return AuthResult(success=False, handled=False, message=f"535 wrong password {login.password.decode()}")

    async def handle_RCPT(
        self, _server: SMTP, session: Session, mail: Envelope, address: str, _options: list[str]
    ) -> str:
        if self.password and not session.authenticated:
            return "530 log in first"
        if self.refusals.get(address):
            return self.refusals[address].pop(0)
        mail.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server: SMTP, _session: Session, mail: Envelope) -> str:
        self.recipients += mail.rcpt_tos
        self.messages.append(email.message_from_bytes(mail.original_content or b"", policy=email.policy.default))
        if self.delays:
            await asyncio.sleep(self.delays.pop(0))
        return self.message_replies.pop(0) if self.message_replies else "250 OK"
