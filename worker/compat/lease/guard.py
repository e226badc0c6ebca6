"""Runs `worker.storage.fencing.guard` for a daemon of the previous release."""

from worker.storage.fencing.guard import main

if __name__ == "__main__":
    main()
