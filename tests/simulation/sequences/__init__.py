"""Runs random sequences of user commands, and checks what a user would expect after each (docs/internals/tests.md).

generate.py writes the steps, runner.py and user.py perform them, and checks.py has the invariants. They work on either cluster of
target.py: virtual.py in virtual time, or real.py in the lab.
"""
