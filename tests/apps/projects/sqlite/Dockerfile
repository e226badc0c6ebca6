FROM example/debian:12
WORKDIR /app
COPY app.py release ./
CMD ["gunicorn", "--bind", ":8000", "app:app"]
