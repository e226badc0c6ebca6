# A value from standard input loses its last newline.

run() {
    printf 'a\nb\n' | shoal env set -p "$STACK" KEY
    url=http://localhost/shoal/v1/cluster/stacks/$STACK/variables/values
    expect '{"KEY":"a\nb"}' "$(curl --unix-socket /run/shoal/shoal.sock "$url")"
}
