"""Serves the working directory, a repository's .git, on a loopback port to clients that send the token in its file `token`."""

import sys
from base64 import b64encode
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


class PrivateRepositoryHandler(SimpleHTTPRequestHandler):
    def do_GET(self) -> None:
        expected = b64encode(b"x-access-token:" + Path("token").read_bytes()).decode()
        if self.headers.get("Authorization") != f"basic {expected}":
            self.send_error(401)
            return
        self.path = self.path.removeprefix("/site.git")
        super().do_GET()


if __name__ == "__main__":
    with ThreadingHTTPServer(("127.0.0.1", 0), PrivateRepositoryHandler) as server:
        sys.stdout.write(f"http://127.0.0.1:{server.server_port}/site.git\n")
        sys.stdout.flush()
        server.serve_forever()
