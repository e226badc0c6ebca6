"""Creates, restarts and stops the tasks that each service needs."""
