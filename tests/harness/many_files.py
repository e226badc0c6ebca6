"""Changes nftables, queries netfilter and opens files concurrently, with more open descriptors than select() supports.

Run it in a separate network namespace. It exits with 0 if all changes succeed. libnftables aborts the process if it gets a high
descriptor number.
"""

import os
import resource
import time
from concurrent.futures import ThreadPoolExecutor

from worker.network.doctor.tables import nft_ruleset_generation
from worker.network.kernel import nft
from worker.network.kernel.low_fds import FD_SETSIZE

ROUNDS = 100


def add_and_delete_table(name: str) -> None:
    for _ in range(ROUNDS):
        nft.apply_nft_script(f"table ip {name} {{ chain c {{ accept; }}; }}\ndelete table ip {name}\n")


def main() -> None:
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    nft.reserve_low_fds()
    last_fd = 0
    while last_fd < FD_SETSIZE:
        last_fd = os.open(os.devnull, os.O_RDONLY)
    with ThreadPoolExecutor(5) as threads:
        changes = [threads.submit(add_and_delete_table, f"t{number}") for number in range(4)]

        def poll_generation() -> None:
            while not all(future.done() for future in changes):
                nft_ruleset_generation()
                time.sleep(0.0002)

        poller = threads.submit(poll_generation)
        while not poller.done() and last_fd < min(hard_limit - 100, 4000):
            last_fd = os.open(os.devnull, os.O_RDONLY)  # stays open, like a container's files
            time.sleep(0.002)
    for future in (*changes, poller):
        future.result()


if __name__ == "__main__":
    main()
