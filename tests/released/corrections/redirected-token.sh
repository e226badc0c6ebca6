cat >servers.py <<'END'
import pathlib, threading
from http.server import BaseHTTPRequestHandler, HTTPServer

class Redirect(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(301)
        self.send_header("Location", "http://127.0.0.1:8802" + self.path)
        self.end_headers()

class OtherServer(BaseHTTPRequestHandler):
    def do_GET(self):
        with open("received", "a") as log:
            print("token" if "Authorization" in self.headers else "anonymous", file=log)
        self.send_response(200)
        self.end_headers()

for port, handler in ((8801, Redirect), (8802, OtherServer)):
    threading.Thread(target=HTTPServer(("127.0.0.1", port), handler).serve_forever).start()
pathlib.Path("listening").touch()
END
/usr/bin/python3 servers.py >/dev/null 2>&1 &
servers=$!
until [ -e listening ]; do
    kill -0 $servers
    sleep 0.1
done

echo hush | shoal secret create git-token -
shoal stack follow -p moved --secret git-token http://127.0.0.1:8801/shop.git
kill $servers
result sort -u received
