"""Acts as a user who has the deploy role for the stack `shop`."""

from collections.abc import Iterator
from contextlib import contextmanager

from common.auth import caller
from common.auth.caller import DAEMON, DEPLOY, Caller


@contextmanager
def as_deploy_user(name: str = "dev") -> Iterator[None]:
    caller.set_caller(Caller(name=name, role=DEPLOY, stacks=("shop",)))
    try:
        yield
    finally:
        caller.set_caller(DAEMON)
