"""Finds the services that handle requests behind an exposed service, such as PHP-FPM behind nginx, and covers their updates."""
