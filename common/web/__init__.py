"""Browser-facing support: the routes of services, international domain names, origin checks and the dashboard's static files."""
