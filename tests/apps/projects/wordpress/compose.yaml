services:
  web:
    build: .
    restart: always
    volumes: [uploads:/var/lib/wordpress/wp-content/uploads]
    depends_on: [db]
    x-shoal:
      web: http://wordpress.internal:80
  db:
    build: db
    restart: always
    volumes: [data:/var/lib/mysql]
volumes:
  data:
    x-shoal: {copies: 2}
  uploads:
    x-shoal: {copies: 2}
