services:
  nginx:
    volumes: [uploads:/uploads:ro]
    depends_on: [app]
    x-shoal:
      web: http://php-uploads.internal:80
  app:
    volumes: [uploads:/uploads]
    deploy: !reset null
volumes:
  uploads:
    x-shoal:
      copies: ${COPIES:-2}
