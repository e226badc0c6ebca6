FROM example/debian:12
WORKDIR /app
COPY app.py release ./
CMD ["gunicorn", "--bind", ":8000", "--threads", "16", "app:app"]
