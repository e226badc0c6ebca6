"""A process with more files than select() can count, whose threads change nftables, ask netfilter and open files all at once.

In a network namespace of its own. It ends with 0 where all changes were made; libnftables aborts it where it gets a high number.
"""

import os
import resource
import time
from concurrent.futures import ThreadPoolExecutor

from worker.network.doctor.tables import generation
from worker.network.kernel import nft
from worker.network.kernel.low_numbers import LIMIT

ROUNDS = 100


def change(name: str) -> None:
    for _ in range(ROUNDS):
        nft.apply_here(f"table ip {name} {{ chain c {{ accept; }}; }}\ndelete table ip {name}\n")


def main() -> None:
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    nft.prepare()
    last = 0
    while last < LIMIT:
        last = os.open(os.devnull, os.O_RDONLY)
    with ThreadPoolExecutor(5) as threads:
        changes = [threads.submit(change, f"t{number}") for number in range(4)]

        def ask() -> None:
            while not all(one.done() for one in changes):
                generation()
                time.sleep(0.0002)

        asking = threads.submit(ask)
        while not asking.done() and last < min(most - 100, 4000):
            last = os.open(os.devnull, os.O_RDONLY)  # it stays, as those of a container do
            time.sleep(0.002)
    for one in (*changes, asking):
        one.result()


if __name__ == "__main__":
    main()
