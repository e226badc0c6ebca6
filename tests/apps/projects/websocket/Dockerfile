FROM example/debian:12
WORKDIR /app
COPY app.py release ./
CMD ["python3", "app.py"]
