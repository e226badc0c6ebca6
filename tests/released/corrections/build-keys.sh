write_app 1
services "web: {build: {context: app, platforms: [linux/amd64, linux/arm64]}}"
allow_failure platforms shoal up --wait
result state_of web
