"""An application that responds with the header X-User and the path."""

from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{self.headers['X-User']} {self.path}".encode())


ThreadingHTTPServer(("", 8000), Handler).serve_forever()
