printf '%s\n' 'FROM nginx' 'RUN --mount=source=lock,target=/lock cp /lock /installed' >Dockerfile
echo old >lock
shoal build -t app .
echo new >lock
shoal build -t app --cache-from app .
result shoal run --rm --entrypoint cat app /installed
