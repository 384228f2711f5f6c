"""Logins, and the `authorization` header that each call carries."""
import base64
import hashlib
import hmac
import inspect
import json
import logging
import math
import re
import secrets
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal

from . import _wire
from ._errors import Error

type Challenge = Callable[[_wire.security.ChallengeRequest], _wire.security.ChallengeResponse]
_HASHES = {"SCRAM-SHA-512": "sha512", "SCRAM-SHA-256": "sha256"}
# Fewer would make the password cheap to guess from the proof. Brokers store no more.
_ITERATIONS = range(4096, 16384 + 1)
_log = logging.getLogger("semel")


@dataclass(frozen=True)
class Password:
    """A user of `semel user set`. SCRAM never sends the password. PLAIN does, and so requires TLS."""

    user: str
    password: str = field(repr=False)
    mechanism: Literal["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"] = "SCRAM-SHA-512"

    def __post_init__(self) -> None:
        if not isinstance(self.user, str) or not isinstance(self.password, str):
            raise TypeError("the user and the password must be str")
        if self.mechanism not in (*_HASHES, "PLAIN"):
            raise ValueError(f"the mechanism must be SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN, not {self.mechanism!r}")
        if self.mechanism == "PLAIN" and ":" in self.user:
            raise ValueError("a user with a colon in its name cannot log in with PLAIN: use SCRAM")


@dataclass(frozen=True)
class Token:
    """An OAUTHBEARER token, or a function that returns one. The function is called again before the token expires, or if it is refused."""

    source: str | Callable[[], str] = field(repr=False)

    def __post_init__(self) -> None:
        if not (isinstance(self.source, str) or callable(self.source)) or inspect.iscoroutinefunction(self.source):
            raise TypeError("a token must be a str, or a function that returns one and is not async")


class Session:
    """The current header of a login."""

    def __init__(self, login: Password | Token) -> None:
        self._login, self._renewing = login, threading.Lock()
        self._header: str | None = None
        self._renew_at = 0.0

    def header(self, challenge: Challenge, timeout: float) -> tuple[str, bool]:
        """The header, and whether this call obtained it. While one thread renews it, the others use the old one."""
        if old := self._header:
            if time.monotonic() < self._renew_at or not self._renewing.acquire(blocking=False):
                return old, False
        elif not self._renewing.acquire(timeout=timeout):
            raise Error("the login takes too long", "UNAVAILABLE", retriable=True)
        try:
            if self._header and time.monotonic() < self._renew_at:
                return self._header, False
            started = time.monotonic()
            header, lifetime = _bearer(self._login) if isinstance(self._login, Token) else _password(self._login, challenge)
            self._header, self._renew_at = header, started + max(0.8 * lifetime, 1)
            return header, True
        except Error as error:
            if not old:
                raise
            _log.warning("cannot renew the login yet: %s", error)
            self._renew_at = time.monotonic() + 5
            return old, False
        finally:
            self._renewing.release()

    def refused(self, header: str) -> None:
        if self._header == header:
            self._header = None


def _bearer(login: Token) -> tuple[str, float]:
    try:
        token = login.source if isinstance(login.source, str) else login.source()
    except Exception as error:
        raise Error(f"the token function has failed: {type(error).__name__}: {error}", "UNAVAILABLE", retriable=True) from error
    if not isinstance(token, str) or not re.fullmatch(r"[\w.~+/=-]+", token := token.strip(), re.ASCII):
        raise Error("this is not a token: give the access token alone, as a str, without the word Bearer", "UNAUTHENTICATED")
    try:
        lifetime = float(json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))["exp"]) - time.time()
    except (LookupError, TypeError, ValueError):
        lifetime = math.inf
    return f"Bearer {token}", lifetime


def _password(login: Password, challenge: Challenge) -> tuple[str, float]:
    if login.mechanism == "PLAIN":
        return f"Basic {_base64(f'{login.user}:{login.password}'.encode())}", math.inf
    # RFC 5802. As in Kafka's clients, the password is not normalized.
    digest, nonce = _HASHES[login.mechanism], secrets.token_hex(16)
    bare = f"n={login.user.replace('=', '=3D').replace(',', '=2C')},r={nonce}".encode()
    try:
        response = challenge(_wire.security.ChallengeRequest(mechanism=login.mechanism, client_first=b"n,," + bare))
    except Error as error:
        # The call that waits for this login has not been sent, so its outcome is known.
        raise Error(str(error), error.code, error.name, error.reason, error.retriable) from None
    fields = re.match(rb"r=([^,]+),s=((?:[A-Za-z0-9+/=]{4})+),i=(\d{1,9})(,|$)", response.server_first)
    if not fields or not fields[1].startswith(nonce.encode()) or int(fields[3]) not in _ITERATIONS:
        raise Error("the server's SCRAM challenge is not valid", "UNAUTHENTICATED")
    salted = hashlib.pbkdf2_hmac(digest, login.password.encode(), base64.b64decode(fields[2]), int(fields[3]))
    key, final = hmac.digest(salted, b"Client Key", digest), b"c=biws,r=" + fields[1]
    signature = hmac.digest(hashlib.new(digest, key).digest(), b",".join([bare, response.server_first, final]), digest)
    final += b",p=" + base64.b64encode(bytes(one ^ other for one, other in zip(key, signature, strict=True)))
    return f"{login.mechanism} {_base64(b'n,,' + bare)} {_base64(final)}", response.lifetime_ms / 1000


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
