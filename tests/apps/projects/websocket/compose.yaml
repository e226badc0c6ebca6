services:
  web:
    build: .
    init: true
    restart: always
    volumes: [data:/data]
    x-shoal:
      web: http://websocket.internal:8000
volumes:
  data:
    x-shoal: {copies: 2}
