mkdir -m 750 private
touch private/key
printf '%s\n' '*' '!private/key' >.dockerignore
cat >Dockerfile <<'END'
FROM nginx
COPY . /app
RUN stat -c %a /app/private >/report
RUN --mount=type=ssh if [ "$SSH_AUTH_SOCK" ]; then echo set; else echo unset; fi >>/report
END
shoal build -t app .
result shoal run --rm --entrypoint cat app /report
