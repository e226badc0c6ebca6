mkdir app
touch app/code app/password
printf '%s\n' 'FROM nginx' 'COPY --exclude=./password app /copied' >Dockerfile
shoal build -t app .
result shoal run --rm --entrypoint ls app /copied
