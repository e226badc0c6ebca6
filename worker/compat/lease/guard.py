"""Runs `worker.storage.fencing.guard` for a daemon from before 0.2.0."""

from worker.storage.fencing.guard import main

if __name__ == "__main__":
    main()
