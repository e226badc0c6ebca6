"""A photo gallery in one Django module. Titles are stored in PostgreSQL, and uploads in /srv/media."""

import os

from django import forms
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import models
from django.http import HttpResponse
from django.shortcuts import redirect
from django.template import Engine, RequestContext
from django.urls import path

settings.configure(
    SECRET_KEY=os.environ["DJANGO_SECRET_KEY"],
    ALLOWED_HOSTS=["*"],
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),  # behind HTTPS, the CSRF check needs the scheme
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.middleware.csrf.CsrfViewMiddleware"],
    MEDIA_ROOT="/srv/media",
    MEDIA_URL="/media/",
    LOGGING={  # without DEBUG, Django would only email the traceback of a failed request
        "version": 1,
        "disable_existing_loggers": False,
        "handlers": {"stderr": {"class": "logging.StreamHandler", "level": "ERROR"}},
        "root": {"handlers": ["stderr"]},
    },
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "HOST": "db",
            "NAME": "gallery",
            "USER": "postgres",
            "PASSWORD": os.environ["POSTGRES_PASSWORD"],
        }
    },
)
application = get_wsgi_application()

PAGE = Engine().from_string("""<!doctype html>
<title>Gallery</title>
<form method="post" enctype="multipart/form-data">{% csrf_token %}{{ form.as_p }}<button>Upload</button></form>
{% for photo in photos %}<img src="{{ photo.file.url }}" alt="{{ photo.title }}" width="300">
{% endfor %}""")


class Photo(models.Model):
    id = models.BigAutoField(primary_key=True)
    title = models.CharField(max_length=200)
    file = models.FileField(upload_to="photos")

    class Meta:
        app_label = "gallery"
        db_table = "photos"  # created by initdb/01-photos.sql


PhotoForm = forms.modelform_factory(Photo, fields=["title", "file"])


def index(request):
    form = PhotoForm(request.POST or None, request.FILES or None)
    if form.is_valid():
        form.save()
        return redirect("/")

    context = RequestContext(request, {"form": form, "photos": Photo.objects.order_by("id")})
    return HttpResponse(PAGE.render(context))


urlpatterns = [path("", index)]
