"""Publishers and work queue workers for Semel. The manual is docs/reference/python.md in Semel's repository.

`Client` and `AsyncClient` share everything but the way in which they run a handler. Start reading at `_client`; `_leases` has the
decisions of a worker.
"""
import pkgutil

from ._client import AsyncClient, Client
from ._connection import Tls
from ._errors import Error, UnknownOutcomeError
from ._jobs import Fail, Job, Postpone, Retry
from ._logins import Password, Token
from ._records import Published, Record

__all__ = [
    "AsyncClient", "Client", "Error", "Fail", "Job", "Password", "Postpone", "Published", "Record", "Retry", "Tls", "Token",
    "UnknownOutcomeError",
]

# Stubs that an application has generated from proto/ are in a folder `semel` too, which this package must not hide.
__path__ = pkgutil.extend_path(__path__, __name__)
