"""The application backend of the example: it serves index.html, and a token for any user."""

import http.server
import pathlib
import urllib.parse

from sign_token import read_key, sign

ADDRESS = ("127.0.0.1", 7010)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        user = dict(urllib.parse.parse_qsl(url.query)).get("user")
        if url.path == "/token" and user:
            # A real backend takes the user from its own login, never from the request.
            kind, body = "text/plain", sign(user, read_key()).encode()
        elif url.path == "/":
            kind, body = "text/html", pathlib.Path(__file__).with_name("index.html").read_bytes()
        else:
            return self.send_error(404)
        self.send_response(200)
        self.send_header("content-type", kind)
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    print(f"open http://{ADDRESS[0]}:{ADDRESS[1]}/?as=alice&with=bob", flush=True)
    http.server.ThreadingHTTPServer(ADDRESS, Handler).serve_forever()
