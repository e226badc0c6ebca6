# With --no-build, production does not get the image that staging built.

write_app main
services 'web: {image: localhost:5000/backend, build: app}'
shoal up --build --wait

git checkout -qb feature
write_app feature
shoal up -p staging --build --wait
git checkout -q main
shoal up --no-build --wait
result shoal exec web cat /version
