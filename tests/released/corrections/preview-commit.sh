# After a push was rolled back, the list shows the commit that serves.

shoal preview create shop-pr --domain preview.internal
services 'web: {image: nginx, restart: always}'
shoal up -p shop-pr-1 --wait
serving=$(git rev-parse --short=7 HEAD)

services 'web: {image: nginx, restart: always, entrypoint: ["false"]}'
allow_failure 'rolled back' shoal up -p shop-pr-1 --wait

case $(shoal preview ls --format '{{.Commit}}') in
    "$serving"*) result echo serving ;;
    "$(git rev-parse --short=7 HEAD)"*) result echo rolled back ;;
esac
