mkdir -p app
printf '%s\n' 'FROM nginx' 'RUN echo 1 >/first && chown 1001 /first && ln /first /second' >app/Dockerfile
shoal build -q -t app app
shoal save app | tar -x -C ~

# Docker applies the owner in a link's entry to the file.
owner_of_link() {
    local blob
    for blob in ~/blobs/sha256/*; do
        tar -tv --numeric-owner -f "$blob" 2>/dev/null || true
    done | awk '/second link to/ { sub("/.*", "", $2); print $2 }'
}
result owner_of_link
