"""Finds the submodules and Git LFS files that a build would lack."""

from __future__ import annotations

from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack


def check_unfetched_files(_checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    return [Finding(text, Severity.NOTE) for text in stack.unfetched_build_inputs]
