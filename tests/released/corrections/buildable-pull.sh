image=localhost:5000/published:1
shoal tag nginx $image
shoal push $image
shoal rmi $image
write_app 1
services "web: {image: '$image', build: app}"
shoal compose pull
if shoal image inspect $image >/dev/null; then result echo pulled; else result echo skipped; fi
