"""Stores notes in PostgreSQL, over connections that it never closes."""

from pathlib import Path

from django.apps import apps
from django.conf import settings
from django.core.management import execute_from_command_line
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import path

DATABASE = {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": "db",
    "NAME": "postgres",
    "USER": "postgres",
    "CONN_MAX_AGE": None,
}
settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": DATABASE},
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
)
application = get_wsgi_application()


def notes(request):
    rows = apps.get_model("auth.Group").objects
    if request.method == "POST":
        rows.get_or_create(name=request.POST["note"])
    return JsonResponse({"release": Path("release").read_text(), "notes": [row.name for row in rows.all()]})


urlpatterns = [path("", notes)]

if __name__ == "__main__":
    execute_from_command_line()
