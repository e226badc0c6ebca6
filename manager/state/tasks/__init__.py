"""Creates, counts and stops the tasks in a service's slots."""
