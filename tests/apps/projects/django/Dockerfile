FROM example/debian:12
WORKDIR /app
COPY app.py release ./
CMD ["sh", "-c", "python3 app.py migrate && exec gunicorn --bind :8000 --threads 2 app:application"]
